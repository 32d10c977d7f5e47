# frozen_string_literal: true

require 'fluent/plugin/input'
require 'json'

module Fluent
  module Plugin
    # Follows the component logs of the local Wattle node. After a restart of either, it continues where it stopped.
    class WattleInput < Input
      Plugin.register_input('wattle', self)
      helpers :child_process, :storage, :timer

      # The past lines are those that the node has kept; `emit` skips the known ones.
      ARGUMENTS = %w[logs --follow --json --lines 100000].freeze
      RECONNECT_SECONDS = 2

      config_param :tag, :string
      config_param :program, :string, default: 'wattle'

      def configure(conf)
        super
        @positions = storage_create(usage: '', conf: conf.elements('storage').first, default_type: 'local')
      end

      def start
        super
        timer_execute(:wattle_reconnect, RECONNECT_SECONDS) { follow unless @following }
      end

      private

      def follow
        @following = true
        options = { arguments: ARGUMENTS, mode: [:read], stderr: :connect, external_encoding: 'utf-8' }
        child_process_execute(:wattle_logs, @program, **options) do |output|
          output.each_line { |line| emit(JSON.parse(line)) }
        ensure
          @following = false
        end
      end

      def emit(record)
        node, number = record.values_at('node', 'number')
        return if number <= @positions.fetch(node, 0)

        seconds, millis = record.delete('at').divmod(1000)
        record.update('id' => "#{node}-#{number}", 'app' => record['component'].split('/').first)
        router.emit(@tag, EventTime.new(seconds, millis * 1_000_000), record)
        @positions.put(node, number)
      end
    end
  end
end
