# Sidekiq for outages.py: a job, and a producer that adds one for each line of its input.

require_relative "sidekiq_jobs"

class Note
  include Sidekiq::Worker

  def perform(number)
    record("note", number)
  end
end

if $PROGRAM_NAME == __FILE__
  $stdout.sync = true
  $stdin.each_line do |number|
    Note.perform_async(number.to_i)
    puts number
  rescue Redis::BaseError, Errno::ECONNRESET => error
    warn error
    puts "failed"
  end
end
