# Ruby's redis; see faults.py.
require "redis"

def write(order)
  sentinels = order.split(",").map { |port| {host: "127.0.0.1", port: port.to_i} }
  master = Redis.new(url: "redis://mymaster", sentinels: sentinels, role: :master, timeout: 1)
  key = "ruby:#{order}"
  (0..).each do |number|
    sleep 0.1
    master.rpush(key, number)
    $stdout.syswrite("#{key} #{number} #{Time.now.to_f}\n")
  rescue Redis::BaseError, Errno::ECONNRESET => error
    warn "#{key} #{error}"
  end
end

ARGV.map { |order| Thread.new { write(order) } }.each(&:join)
