# Prometheus alerts for bsmtpd; load with rule_files. The names of the metrics
# are checked against the code by a test. "page" wakes somebody, "ticket" waits
# for the morning.
groups:
  - name: bsmtpd
    rules:
      - alert: BsmtpdDown
        expr: up{job="bsmtpd"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: "systemctl status bsmtpd; its last log lines say why it stopped."

      - alert: BsmtpdDiskFull
        expr: bsmtpd_space_state == 2
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has no room left: it refuses mail and pauses pushes"
          action: "Make room on the file system of node.data_dir; work goes on by itself."

      - alert: BsmtpdDiskLow
        expr: bsmtpd_space_state == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} refuses new mail (452): the disk is below node.low_space.soft_*"
          action: "Make room, or look for what fills the queues: bsmtpd queue summary."

      - alert: BsmtpdDiskFillsUp
        expr: predict_linear(bsmtpd_space_free_bytes[6h], 24 * 3600) < 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} will be out of disk space within a day"
          action: "bsmtpd queue summary shows which accounts grow."

      - alert: BsmtpdServersRefuseAll
        expr: bsmtpd_queue_state{state="refused"} > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} queues wait because their server takes nothing at all"
          action: "bsmtpd queue summary marks them BAD; account explain LOGIN says what to do. If they are many at once, this server's address may be on a block list."

      - alert: BsmtpdPasswordsGuessed
        expr: increase(bsmtpd_signin_guessing_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "somebody guesses customers' passwords at {{ $labels.instance }}"
          action: "He is made to wait. The log says from which address, or whose account: look for \"somebody guesses\"."

      - alert: BsmtpdPasswordsUnknown
        expr: increase(bsmtpd_signin_total{result="failed"}[10m]) > 5
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "customers cannot log in at {{ $labels.instance }}: nobody says whether their passwords are right"
          action: "The log says why. Do the RADIUS servers of signin.radius answer?"

      - alert: BsmtpdPanics
        expr: >-
          increase(bsmtpd_smtpd_panics_total[1h]) > 0
          or increase(bsmtpd_delivery_panics_total[1h]) > 0
          or increase(bsmtpd_bounce_panics_total[1h]) > 0
          or increase(bsmtpd_api_panics_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "a session of {{ $labels.instance }} ended in a panic"
          action: "No mail is lost. The log has the stack: report it."

      - alert: BsmtpdSnapshotsFail
        expr: increase(bsmtpd_log_snapshot_errors_total[30m]) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot take a snapshot; its log grows"
          action: "The log says why; mostly the disk."

      - alert: BsmtpdForgetful
        expr: bsmtpd_log_forgotten_entries > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} came back without {{ $value }} changes that it had acknowledged"
          action: "Was its disk restored from a snapshot? If not, the disk loses synced writes. Start all other nodes with their data directories: they may hold the only copy. bsmtpd cluster status tells whether it has them again."

      - alert: BsmtpdDiverged
        expr: bsmtpd_cluster_diverged > 0 or bsmtpd_cluster_diverged_peers > 0 or bsmtpd_cluster_unrecovered_messages > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} reports that a node has diverged from the cluster"
          action: "Keep that node's data directory, and start the node if it is down. bsmtpd status --all shows whether all of its mail is queued again."

      - alert: BsmtpdSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(bsmtpd_log_sync_seconds_bucket[10m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: one fsync in a hundred takes more than 0.5 s"
          action: "Something else uses the disk, or it is failing."

      - alert: BsmtpdClockWrong
        expr: abs(bsmtpd_clock_off_seconds) > 10
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: its clock is {{ $value }} s from that of most nodes"
          action: "Look at NTP there. The spool goes by the others' time; certificates bear two hours. bsmtpd cluster status shows all clocks."

      - alert: BsmtpdAcceptSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(bsmtpd_smtpd_accept_seconds_bucket[10m]))) > 5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: senders wait more than 5 s for the reply to a message"
          action: "See the fsync time and the CPU."

      - alert: BsmtpdLoginsLost
        expr: increase(bsmtpd_radius_dropped_total{reason=~"flood|failed"}[10m]) > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} drops RADIUS accounting ({{ $labels.reason }}): logins start no deliveries"
          action: "flood: raise login.radius.queue or workers; failed: the log cannot be written."

      - alert: BsmtpdRadiusSecretWrong
        expr: increase(bsmtpd_radius_dropped_total{reason="authenticator"}[15m]) > 10
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "an access server signs accounting with another secret than {{ $labels.instance }} has"
          action: "The log names the client; compare login.radius.clients."

      - alert: BsmtpdMailWithoutNextAttempt
        expr: bsmtpd_queue_without_next > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} queues hold mail that nobody is going to try"
          action: "The next sweep repairs them; at once: bsmtpd queue retry --account LOGIN. Report it: this is a bug."

      - alert: BsmtpdPushStuck
        expr: increase(bsmtpd_delivery_stuck_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: a push session held a queue and moved nothing"
          action: "It was ended, and the queue is tried again; but this is a bug: the log names the queue, report it."

      - alert: BsmtpdQueueForgotten
        expr: increase(bsmtpd_delivery_repaired_total[5h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: a sweep found mail that had no next attempt"
          action: "The mail is on its way again, but this is a bug: report it with the log of the sweep."

      - alert: BsmtpdSweepMissing
        # The second line: not in the first hours of a new installation.
        expr: >-
          sum by (job) (increase(bsmtpd_delivery_sweeps_total[9h])) == 0
          and sum by (job) (bsmtpd_delivery_sweeps_total offset 9h) >= 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "no sweep over the queues has ended for two of its periods (spool.sweep, 4 h)"
          action: "Is there a leader? bsmtpd status; raise the 9h here if spool.sweep is longer."

      - alert: BsmtpdNodesDiffer
        expr: max by (job) (bsmtpd_cluster_differing_nodes) > 0
        labels: {severity: ticket}
        annotations:
          summary: "nodes of the cluster have different rows: accounts or mail may be missing on one"
          action: "bsmtpd status names them; see \"Nodes that differ\" in doc/operations.md."

      - alert: BsmtpdDiskDamage
        expr: increase(bsmtpd_state_damage_total[1h]) > 0 or increase(bsmtpd_state_dropped_ranges_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: the disk has damaged stored data"
          action: "bsmtpd status says whether mail is affected; see \"Damaged data\" in doc/operations.md."

      - alert: BsmtpdPlannerFull
        expr: increase(bsmtpd_delivery_list_full_total[15m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has more queues due than delivery.max_waiting"
          action: "Nothing is lost, it takes longer. Raise delivery.sessions, or max_waiting."

      - alert: BsmtpdLoginSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(bsmtpd_delivery_login_first_byte_seconds_bucket[15m]))) > 10
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: customers wait more than 10 s after their login for the first connection"
          action: "Compare delivery_running with delivery.sessions, and see whether bsmtpd_delivery_starting_limit is low (new mail leaves no processor to pushes); a login storm passes by itself."

      - alert: BsmtpdEngineDown
        expr: bsmtpd_engine_works == 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.engine }} does not look at mail"
          action: "The log says why, and what becomes of mail meanwhile (when_down): it waits at its senders, or passes unchecked."

      - alert: BsmtpdFilesUnread
        expr: increase(bsmtpd_filter_cells_failed_total[10m]) > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot look into the files of messages"
          action: "The log says why no process can be started for it. Meanwhile this mail waits at its senders, or counts as not looked at."

      - alert: BsmtpdFilesBreakReaders
        expr: increase(bsmtpd_filter_cells_died_total[1h]) > 5
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: processes that look into files end by themselves"
          action: "The log says how: report it. If they were killed, the machine or the service has too little memory."

      - alert: BsmtpdBlockListOff
        expr: bsmtpd_dnsbl_off == 1
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: the block list {{ $labels.list }} fails its test and is not asked"
          action: "The log says why. If the list is gone, take it out of filter.ask.dnsbl; if it refuses your resolver, run one of your own (filter.ask.resolver)."

      - alert: BsmtpdSourceAddressOut
        expr: bsmtpd_relay_exit_in_use == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: no mail to the world leaves from {{ $labels.address }}"
          action: "\"bsmtpd relay pool\" says why: a wrong name in DNS, or somebody blocks it. Find out whose mail was the cause, and have it taken off."

      - alert: BsmtpdNobodyAnswers
        expr: >-
          sum by (instance) (increase(bsmtpd_delivery_servers_refused_total[30m])) > 50
          and sum by (instance) (increase(bsmtpd_delivery_connections_total[30m])) == 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} reaches no mail server at all"
          action: "Look at its network, and at delivery.source_addresses."

      - alert: BsmtpdBouncesStuck
        expr: increase(bsmtpd_bounce_retried_total[30m]) > 100
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot queue notifications to senders"
          action: "The log says why; they are kept and tried again."

      - alert: BsmtpdDigestsStopped
        expr: bsmtpd_quarantine_untold_seconds > 30 * 3600
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: somebody has not heard for more than a day what is in his quarantine"
          action: "The log names the account and says why: most often it has no address that can be written to (bsmtpd account set LOGIN --contact ADDRESS)."

      - alert: BsmtpdCustomerBlocked
        expr: increase(bsmtpd_relay_trust_changes_total{status="unsafe"}[15m]) > 0
        labels: {severity: page}
        annotations:
          summary: "a customer's server is a gateway for spam, and may send nothing any more"
          action: "smtpd.postmaster has a letter that names it. Help the customer, then: bsmtpd relay server set LOGIN SERVER safe"

      - alert: BsmtpdCustomerSuspect
        expr: increase(bsmtpd_relay_trust_changes_total{status="suspect"}[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "a customer's server sends spam, or far more than it ever has, and is throttled"
          action: "smtpd.postmaster has a letter that names it; bsmtpd relay explain LOGIN tells the evidence."

      - alert: BsmtpdDNSLettersHeld
        expr: bsmtpd_dns_letters_held > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "the DNS of so many domains is wrong that their owners are not told"
          action: "bsmtpd dns list shows what is wrong. Mend your setting and say bsmtpd dns round, or say bsmtpd dns send or bsmtpd dns skip."

      - alert: BsmtpdCustomerWaitsForPort25
        expr: bsmtpd_access_overdue > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "a request for port 25, or a customer's answer in a case, has waited for more than two working days"
          action: "bsmtpd access list --waiting says whose."

      - alert: BsmtpdSignedNamesFail
        expr: |
          sum by (instance) (increase(bsmtpd_tls_connections_total{policy="tlsa", result=~"refused|unknown"}[1h]))
            > 20 + sum by (instance) (increase(bsmtpd_tls_connections_total{policy="tlsa", result="encrypted"}[1h]))
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} keeps mail back for most domains with signed names (DANE)"
          action: "It is hardly all of them: look at the clock and the resolver of this machine, and at bsmtpd delivery check for one of them."

      - alert: BsmtpdRuleStillHolds
        expr: bsmtpd_rules_ended_holding > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "a rule has ended, and the mail that it held is still there"
          action: "bsmtpd rule list says which. Look at it with bsmtpd queue list --rule, and release or remove it."

      - alert: BsmtpdKeyIsWrong
        expr: bsmtpd_encryption_key_wrong > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is not given the key that its disk is encrypted with, or another one first"
          action: "Do not restart it. bsmtpd status says which key it needs; put that back, or say bsmtpd key exchange."

      - alert: BsmtpdCertificateEnds
        expr: bsmtpd_certificates_wrong > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "a TLS certificate of {{ $labels.instance }} was not renewed"
          action: "bsmtpd status says which file and until when it is good. A new file is taken without a restart."

      - alert: BsmtpdWebhooksFail
        expr: |
          max(bsmtpd_webhooks{state="failing"}) > 4 + max(bsmtpd_webhooks{state="active"})
            or max(bsmtpd_webhooks_behind_seconds) > 900
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "most webhooks fail, or events wait for a quarter of an hour for one that does not"
          action: "bsmtpd webhook list has the last answer of each. If they are alike, look at the leader's resolver, clock and way to port 443."
