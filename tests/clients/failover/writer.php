<?php
// Predis; see faults.py. PHP has no threads, so it takes only one order.
ini_set("display_errors", "stderr");
error_reporting(E_ALL & ~E_DEPRECATED);
require "Predis/Autoloader.php";
Predis\Autoloader::register();

$key = "predis:$argv[1]";
$sentinels = array_map(fn ($port) => "tcp://127.0.0.1:$port", explode(",", $argv[1]));
$parameters = ["read_write_timeout" => 1];
$options = ["replication" => "sentinel", "service" => "mymaster", "parameters" => $parameters];
$master = new Predis\Client($sentinels, $options);
for ($number = 0; ; $number++) {
    try {
        $master->rpush($key, [$number]);
        printf("%s %d %.3f\n", $key, $number, microtime(true));
    } catch (Predis\PredisException $error) {
        fwrite(STDERR, "$key {$error->getMessage()}\n");
        // Predis forgets each Sentinel that was slow once, which on a busy machine can be all.
        if ($error instanceof Predis\ClientException) {
            $master = new Predis\Client($sentinels, $options);
        }
    }
    usleep(100000);
}
