# Sidekiq through Sentinel. Its worker loses a job whose fetch is cut off, on Redis too, so the
# acknowledged jobs are counted in a second queue, which no worker reads.
require "sidekiq"

$stdout.sync = true
Redis.silence_deprecations = true
sentinels = ENV.fetch("SENTINEL_PORTS").split.map { |port| {host: "127.0.0.1", port: port.to_i} }
Sidekiq.logger = Sidekiq::Logger.new($stderr)
Sidekiq.redis = {url: "redis://mymaster", sentinels: sentinels, role: :master}

class Report
  include Sidekiq::Worker

  def perform(number)
    puts number
  end
end

if $PROGRAM_NAME == __FILE__
  (0..).each do |number|
    sleep 0.05
    Report.set(queue: "kept").perform_async(number)
    puts "#{number} #{(Time.now.to_f * 1000).to_i}"
    Report.perform_async(number)
  # The library does not wrap the reset of a connection that a dying server had yet to accept.
  rescue Redis::BaseError, Errno::ECONNRESET => error
    warn error
  end
end
