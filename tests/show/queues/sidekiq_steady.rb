# Sidekiq for outages.py: a job, and a producer that prints those that were acknowledged.

require_relative "sidekiq_jobs"

class Note
  include Sidekiq::Worker

  def perform(number)
    record("note", number)
  end
end

if $PROGRAM_NAME == __FILE__
  $stdout.sync = true
  (0..).each do |number|
    sleep 0.2
    Note.perform_async(number)
    puts number
  rescue Redis::BaseError => error
    warn error
  end
end
