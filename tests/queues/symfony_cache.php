<?php
// Symfony's tag-aware cache. Entries are saved, invalidated and read through different nodes.

require "Symfony/Component/Cache/autoload.php";

use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;

const ENTRIES = 300;

function check(string $what, $actual, $expected): void
{
    if ($actual !== $expected) {
        throw new Exception("$what: " . json_encode(["expected" => $expected, "got" => $actual]));
    }
}

// The adapter logs a failed command and carries on, so the results alone would not show it.
class FailingLogger extends Psr\Log\AbstractLogger
{
    public function log($level, $message, array $context = []): void
    {
        fwrite(STDERR, "$message\n");
        exit(1);
    }
}

function cache(string $url): RedisTagAwareAdapter
{
    $cache = new RedisTagAwareAdapter(RedisAdapter::createConnection($url));
    $cache->setLogger(new FailingLogger());
    return $cache;
}

function cached(RedisTagAwareAdapter $cache): array
{
    $items = $cache->getItems(array_map(fn($number) => "page$number", range(1, ENTRIES)));
    $values = array_filter(array_map(fn($item) => $item->get(), iterator_to_array($items)));
    sort($values);
    return $values;
}

[$writer, $editor, $reader] = array_map("cache", explode(" ", trim(getenv("QUEUE_URLS"))));
foreach (range(1, ENTRIES) as $number) {
    $item = $writer->getItem("page$number")->set($number);
    $writer->saveDeferred($item->tag(["pages", $number % 2 ? "odd" : "even"]));
}
check("the commit", $writer->commit(), true);
check("saved entries", cached($reader), range(1, ENTRIES));
check("an invalidation", $editor->invalidateTags(["odd"]), true);
check("entries without that tag", cached($reader), range(2, ENTRIES, 2));
check("a deletion", $editor->deleteItem("page2"), true);
check("the other entries", cached($reader), range(4, ENTRIES, 2));
check("an invalidation of two tags", $editor->invalidateTags(["pages", "unused"]), true);
check("entries at the end", cached($reader), []);
echo "OK\n";
