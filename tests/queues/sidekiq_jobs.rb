# Sidekiq: the jobs, which the workers load from this file, and a producer that checks them.

require "sidekiq"
require "sidekiq/api"

PRODUCER_URL, *WORKER_URLS = ENV.fetch("QUEUE_URLS").split
FOLDER = ENV.fetch("QUEUE_FOLDER")
JOBS = 300
PATIENCE = 90 # seconds for what should happen at once, even on a busy machine

# Debian's Sidekiq is older than its Redis client, which would warn about every pipeline.
Redis.silence_deprecations = true
Sidekiq.options[:poll_interval_average] = 0.5

# Results go to files, so that their count does not depend on the server.
def record(name, value)
  File.write("#{FOLDER}/#{name}.runs", "#{value}\n", mode: "a")
end

def recorded(name)
  path = "#{FOLDER}/#{name}.runs"
  File.exist?(path) ? File.readlines(path).map(&:to_f).sort : []
end

class Square
  include Sidekiq::Worker

  def perform(number)
    record("square", number * number)
  end
end

class Clock
  include Sidekiq::Worker

  def perform
    record("clock", Time.now.to_f)
  end
end

class Flaky
  include Sidekiq::Worker
  sidekiq_options retry: 1
  sidekiq_retry_in { 1 }

  def perform(name, failures)
    record(name, 0)
    raise "planned" if recorded(name).size <= failures
  end
end

def check(what, actual, expected)
  abort "#{what}: expected #{expected.inspect}, got #{actual.inspect}" unless actual == expected
end

def wait_for(what)
  deadline = Time.now + PATIENCE
  until yield
    abort "timed out waiting for #{what}" if Time.now > deadline
    sleep 0.2
  end
end

def with_workers
  logs = WORKER_URLS.each_index.map { |number| "#{FOLDER}/worker#{number}.log" }
  workers = WORKER_URLS.zip(logs).map do |url, log|
    spawn({"REDIS_URL" => url}, "sidekiq", "--require", File.expand_path(__FILE__),
      "--concurrency", "4", [:out, :err] => log)
  end
  begin
    yield
  ensure
    workers.each { |pid| Process.kill("TERM", pid) }
    codes = workers.map { |pid| Process.wait2(pid).last.exitstatus }
  end
  check "exit codes", codes, [0, 0]
  # Workers log a failed command and carry on, so the results alone would not show it.
  check "errors", logs.flat_map { |log| File.readlines(log).grep(/ ERROR: |Redis::\w*Error/) }, []
end

if $PROGRAM_NAME == __FILE__
  Sidekiq.redis = {url: PRODUCER_URL}
  Flaky.perform_async("once", 1)
  Flaky.perform_async("always", 9)
  (0...JOBS / 2).each { |number| Square.perform_async(number) }
  Sidekiq::Client.push_bulk("class" => Square, "args" => (JOBS / 2...JOBS).map { |n| [n] })
  check "backlog", Sidekiq::Queue.new.size, JOBS + 2

  with_workers do
    wait_for("two heartbeats") { Sidekiq::ProcessSet.new.to_a.size == 2 }
    began = Time.now.to_f
    Clock.perform_in(2)
    wait_for("the backlog") { recorded("square").size >= JOBS }
    wait_for("the scheduled job") { recorded("clock").any? }
    check "the scheduled job waited", recorded("clock").first >= began + 2, true
    wait_for("the retry") { recorded("once").size >= 2 }
    wait_for("the dead job") { Sidekiq::DeadSet.new.size >= 1 }
  end

  check "squares", recorded("square"), (0...JOBS).map { |number| number * number }
  check "runs", %w[clock once always].map { |name| recorded(name).size }, [1, 2, 2]
  check "dead jobs", Sidekiq::DeadSet.new.map(&:args), [["always", 9]]
  stats = Sidekiq::Stats.new
  check "jobs left", [stats.enqueued, stats.scheduled_size, stats.retry_size], [0, 0, 0]
  check "processed and failed", [stats.processed, stats.failed], [JOBS + 5, 3]
  puts "OK"
end
