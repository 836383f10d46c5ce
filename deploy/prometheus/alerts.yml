# Prometheus alerts for bsmtpd; load with rule_files. Severity "page" needs
# immediate attention; "ticket" can wait for business hours.
groups:
  - name: bsmtpd
    rules:
      - alert: BsmtpdDown
        # In Kubernetes, all annotated pods share one job, and the pod's label app tells them apart.
        expr: (up{job="bsmtpd"} or up{app="bsmtpd"}) == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is down"
          action: "Run 'systemctl status bsmtpd', or 'kubectl logs' for the pod, and check the last log lines."

      - alert: BsmtpdDiskFull
        expr: bsmtpd_disk_space_state == 2
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is out of disk space: new mail is deferred and delivery is paused"
          action: "Free up space on the file system of node.data_dir. The node resumes automatically."

      - alert: BsmtpdDiskLow
        expr: bsmtpd_disk_space_state == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is low on disk space or inodes and is deferring new mail (452)"
          action: "Free up space. Run 'bsmtpd status --all' to see what uses it."

      - alert: BsmtpdDiskFillsUp
        expr: predict_linear(bsmtpd_disk_free_bytes[6h], 24 * 3600) < 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} will run out of disk space within a day"
          action: "Run 'bsmtpd queue summary --sort bytes' to find the largest queues."

      - alert: BsmtpdServersRefuseAll
        expr: bsmtpd_queue_state{state="refused"} > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} queues are stuck because the destination server rejects all mail"
          action: "Find the queues marked BAD in 'bsmtpd queue summary', then run 'bsmtpd account explain LOGIN'. If there are many, check whether your source IP is on a DNSBL."

      - alert: BsmtpdAccountRefusesMail
        expr: max by (account) (bsmtpd_quota_refusing) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Account {{ $labels.account }} is full and rejects or defers new mail"
          action: "Run 'bsmtpd account explain LOGIN', then raise the quota with 'bsmtpd account set LOGIN --quota SIZE'."

      - alert: BsmtpdPasswordsGuessed
        expr: increase(bsmtpd_auth_rate_limited_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Password guessing detected on {{ $labels.instance }}"
          action: "Logins are rate limited automatically. Search the log for 'password guessing' to find the IP address or account."

      - alert: BsmtpdPasswordsUnknown
        expr: increase(bsmtpd_auth_attempts_total{result="failed"}[10m]) > 5
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot verify passwords, so customer logins are failing"
          action: "Check the log and the RADIUS servers in auth.radius."

      - alert: BsmtpdPanics
        expr: >-
          increase(bsmtpd_smtpd_panics_total[1h]) > 0
          or increase(bsmtpd_delivery_panics_total[1h]) > 0
          or increase(bsmtpd_bounce_panics_total[1h]) > 0
          or increase(bsmtpd_api_panics_total[1h]) > 0
          or increase(bsmtpd_filter_panics_total[1h]) > 0
          or increase(bsmtpd_mailbox_panics_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A session on {{ $labels.instance }} panicked"
          action: "No mail was lost. Report this bug with the stack trace from the log."

      - alert: BsmtpdSnapshotsFail
        expr: increase(bsmtpd_raft_snapshot_errors_total[30m]) > 0
        labels: {severity: page}
        annotations:
          summary: "Snapshots are failing on {{ $labels.instance }}, so its Raft log is growing"
          action: "Check the server log for disk errors."

      - alert: BsmtpdForgetful
        expr: bsmtpd_raft_missing_entries > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} restarted without {{ $value }} Raft log entries that it had acknowledged"
          action: "Start all other nodes with their existing data directories, which may hold the only copy. Follow recovery with 'bsmtpd cluster status'. Unless the disk was restored from a snapshot, it is losing synced writes."

      - alert: BsmtpdDiverged
        expr: bsmtpd_cluster_diverged > 0 or bsmtpd_cluster_diverged_peers > 0 or bsmtpd_cluster_unrecovered_messages > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} reports that a node has diverged from the cluster"
          action: "Keep that node's data directory, and start the node if it is down. Run 'bsmtpd status --all' to check that all its mail was requeued."

      - alert: BsmtpdSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(bsmtpd_raft_fsync_seconds_bucket[10m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "p99 fsync latency on {{ $labels.instance }} exceeds 0.5 s"
          action: "Check for competing I/O or a failing disk."

      - alert: BsmtpdClockWrong
        expr: abs(bsmtpd_clock_offset_seconds) > 10
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The clock on {{ $labels.instance }} differs from the cluster by {{ $value }} s"
          action: "Check NTP on that node, and compare clocks with 'bsmtpd cluster status'. Cluster certificates tolerate two hours of skew."

      - alert: BsmtpdMembersTooOld
        expr: bsmtpd_cluster_members_too_old > 0
        for: 30m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} defers all mail because an upgrade is unfinished"
          action: "Run 'bsmtpd status', which names the old members."

      - alert: BsmtpdAcceptSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(bsmtpd_smtpd_accept_seconds_bucket[10m]))) > 5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "p99 time to accept a message on {{ $labels.instance }} exceeds 5 s"
          action: "Check fsync latency and CPU load."

      - alert: BsmtpdLoginsLost
        expr: increase(bsmtpd_radius_dropped_total{reason=~"flood|failed"}[10m]) > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is dropping RADIUS accounting packets ({{ $labels.reason }}), which delays delivery"
          action: "For 'flood', raise login.radius.queue or login.radius.workers. For 'failed', check the disk and the cluster quorum."

      - alert: BsmtpdRadiusSecretWrong
        expr: increase(bsmtpd_radius_dropped_total{reason="authenticator"}[15m]) > 10
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is receiving RADIUS accounting with a wrong shared secret"
          action: "Find the client in the log, and compare its secret with login.radius.clients."

      - alert: BsmtpdMailWithoutNextAttempt
        expr: bsmtpd_queue_unscheduled > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} queues on {{ $labels.instance }} have mail but no scheduled delivery attempt"
          action: "Run 'bsmtpd queue retry --account LOGIN', or wait for the next sweep to repair them. Report this bug."

      - alert: BsmtpdPushStuck
        expr: increase(bsmtpd_delivery_stuck_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A delivery session on {{ $labels.instance }} stalled"
          action: "The session was terminated and the queue will be retried. Report this bug with the log."

      - alert: BsmtpdQueueForgotten
        expr: increase(bsmtpd_delivery_repaired_total[5h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A sweep on {{ $labels.instance }} found mail with no scheduled delivery attempt"
          action: "The mail was rescheduled. Report this bug with the log of the sweep."

      - alert: BsmtpdSweepMissing
        # The second condition suppresses the alert on a new installation.
        expr: >-
          sum by (job, namespace) (increase(bsmtpd_delivery_sweeps_total[9h])) == 0
          and sum by (job, namespace) (bsmtpd_delivery_sweeps_total offset 9h) >= 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "No queue sweep has completed in 9 hours"
          action: "Run 'bsmtpd status' to check for a leader. If spool.sweep_interval exceeds 4h, widen this alert's 9h window."

      - alert: BsmtpdNodeDegraded
        expr: max by (job, namespace, node, fault) (max_over_time(bsmtpd_cluster_node_degraded[2m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Node {{ $labels.node }} is running but degraded ({{ $labels.fault }})"
          action: "Run 'bsmtpd status' for details. See 'Failover and load balancing' in doc/howto/cluster.md."

      - alert: BsmtpdNodesDiffer
        expr: max by (job, namespace) (bsmtpd_cluster_differing_nodes) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Cluster nodes have inconsistent data: accounts or mail may be missing on one"
          action: "Run 'bsmtpd status' to identify the nodes. See 'Nodes that differ' in doc/howto/recovery.md."

      - alert: BsmtpdDiskDamage
        expr: increase(bsmtpd_state_damage_total[1h]) > 0 or increase(bsmtpd_state_dropped_ranges_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Disk corruption detected on {{ $labels.instance }}"
          action: "Run 'bsmtpd status' to check whether mail is affected. See 'Disk corruption' in doc/howto/recovery.md."

      - alert: BsmtpdNotOwner
        expr: bsmtpd_ownership_lost > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} makes no backups, because another server with the same cluster ID is the owner"
          action: "Run 'bsmtpd status'. Stop the copy, and run 'bsmtpd cluster adopt' on the production server. See doc/howto/recovery.md."

      - alert: BsmtpdBackupFailing
        expr: bsmtpd_backup_failing > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "Backups or their pruning fail, or the newest backup cannot be restored, on {{ $labels.instance }}"
          action: "Run 'bsmtpd status' for the cause. Mail is not affected. See doc/howto/backup.md."

      - alert: BsmtpdBackupOld
        expr: time() - max by (job, namespace) (bsmtpd_backup_restorable_timestamp_seconds > 0) > max by (job, namespace) (bsmtpd_backup_max_age_seconds > 0)
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The newest restorable backup is older than node.max_backup_age"
          action: "Run 'bsmtpd backup create', and check the schedule. If you back up in another way, set node.max_backup_age to 0."

      - alert: BsmtpdObjectReadsFailing
        expr: bsmtpd_objects_reads_failing > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot read from the object store, so older mail is deferred"
          action: "Run 'bsmtpd objects status' for the cause. See 'When the store fails' in doc/howto/object-storage.md."

      - alert: BsmtpdObjectUploadsFailing
        expr: bsmtpd_objects_failing > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Mail does not move to the object store, so the nodes' disks will fill"
          action: "Run 'bsmtpd objects status' for the cause. See 'When the store fails' in doc/howto/object-storage.md."

      - alert: BsmtpdObjectsDamaged
        expr: max by (job, namespace) (bsmtpd_objects_damaged_packs) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Objects that hold mail are missing or corrupt"
          action: "Run 'bsmtpd objects repair'. See 'Missing or corrupt objects' in doc/howto/recovery.md."

      - alert: BsmtpdMailUnreadable
        expr: bsmtpd_cluster_unrepaired_chunks > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot read some mail, and no other node has supplied it"
          action: "Start any nodes that are down. See 'Automatic repair from peers' in doc/howto/recovery.md."

      - alert: BsmtpdCatchUpStuck
        # The cause may change between attempts, so it is not a label of the alert.
        expr: max without (cause) (max_over_time(bsmtpd_cluster_catch_up_stuck[2m])) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot catch up, so the cluster has one copy fewer"
          action: "Run 'bsmtpd cluster status' for the cause. See 'Catch up after an outage' in doc/howto/cluster.md."

      - alert: BsmtpdPlannerFull
        expr: increase(bsmtpd_delivery_list_full_total[15m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has more queues due than delivery.max_waiting allows"
          action: "Mail is delayed but not lost. Raise delivery.sessions or delivery.max_waiting."

      - alert: BsmtpdLoginSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(bsmtpd_delivery_login_first_byte_seconds_bucket[15m]))) > 10
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "p99 time from login to delivery on {{ $labels.instance }} exceeds 10 s"
          action: "Compare bsmtpd_delivery_running with delivery.sessions. A low bsmtpd_delivery_starting_limit means that inbound mail is using the CPU. A login storm needs no action."

      - alert: BsmtpdEngineDown
        expr: bsmtpd_scanner_up == 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "Scanner {{ $labels.engine }} is unavailable on {{ $labels.instance }}"
          action: "Check the log and the scanner. Depending on unavailable_action, mail is being deferred or accepted unscanned."

      - alert: BsmtpdFilesUnread
        expr: increase(bsmtpd_filter_worker_start_failures_total[10m]) > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot inspect attachments"
          action: "Check the log for why workers cannot start. Affected mail is deferred or treated as uninspected."

      - alert: BsmtpdFilesBreakReaders
        expr: increase(bsmtpd_filter_worker_crashes_total[1h]) > 5
        labels: {severity: ticket}
        annotations:
          summary: "Attachment inspection workers on {{ $labels.instance }} are crashing"
          action: "Check the log. If they were killed, give the machine or service more memory. Otherwise report this bug."

      - alert: BsmtpdTrainingByMovesFull
        expr: increase(bsmtpd_filter_moves_at_limit_total{limit="cluster"}[1d]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "The cluster has no room to train on mail that users move to Junk"
          action: "Room returns as training expires after 60 days. If this persists, move accounts to another cluster."

      - alert: BsmtpdBlockListOff
        expr: bsmtpd_dnsbl_disabled == 1 or bsmtpd_dnsbl_domain_disabled == 1
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: "DNSBL {{ $labels.list }} failed its health check and is disabled on {{ $labels.instance }}"
          action: "Check the log. Remove a defunct list from filter.lookups.dnsbl or dnsbl_domains. If it blocks your resolver, run your own and set filter.lookups.resolver."

      - alert: BsmtpdLDAPSyncFailing
        expr: bsmtpd_ldap_sources_failing > 0
        for: 4h
        labels: {severity: ticket}
        annotations:
          summary: "The recipient lists of {{ $value }} domains cannot be synced from LDAP"
          action: "'bsmtpd status' names the domains. Run 'bsmtpd recipients ldap show DOMAIN' for the reason."

      - alert: BsmtpdSourceAddressOut
        expr: bsmtpd_relay_source_ip_available == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "Source IP {{ $labels.address }} on {{ $labels.instance }} is not being used for outbound mail"
          action: "Run 'bsmtpd relay pool' for the reason. Correct its DNS records, or stop the abuse and request delisting."

      - alert: BsmtpdNobodyAnswers
        expr: >-
          sum by (instance) (increase(bsmtpd_delivery_servers_refused_total[30m])) > 50
          and sum by (instance) (increase(bsmtpd_delivery_connections_total[30m])) == 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot connect to any mail server"
          action: "Check the network, the firewall and delivery.source_addresses."

      - alert: BsmtpdBouncesStuck
        expr: increase(bsmtpd_bounce_retried_total[30m]) > 100
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot queue bounces"
          action: "Check the log. Pending bounces are kept and retried."

      - alert: BsmtpdDigestsStopped
        expr: bsmtpd_quarantine_digest_lag_seconds > 30 * 3600
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "A quarantine digest on {{ $labels.instance }} is overdue"
          action: "Find the account in the log. It usually needs a contact address: run 'bsmtpd account set LOGIN --contact ADDRESS'."

      - alert: BsmtpdCustomerBlocked
        expr: increase(bsmtpd_relay_reputation_changes_total{status="unsafe"}[15m]) > 0
        labels: {severity: page}
        annotations:
          summary: "A customer's server was blocked for sending spam"
          action: "See the notification sent to smtpd.postmaster. Have the customer fix the cause, then run 'bsmtpd relay server set LOGIN SERVER safe'."

      - alert: BsmtpdCustomerSuspect
        expr: increase(bsmtpd_relay_reputation_changes_total{status="suspect"}[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A customer's server was throttled because of abuse signals"
          action: "See the notification sent to smtpd.postmaster. Run 'bsmtpd relay explain LOGIN' for the evidence."

      - alert: BsmtpdCustomerBurst
        expr: increase(bsmtpd_relay_burst_alarms_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A customer's server is sending far more than usual, and is not throttled"
          action: "Run 'bsmtpd relay senders'. If the mail is spam, run 'bsmtpd relay server set LOGIN SERVER unsafe'."

      - alert: BsmtpdDNSLettersHeld
        expr: bsmtpd_dns_notifications_held > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "DNS notifications are on hold because too many domains have problems"
          action: "Run 'bsmtpd dns list'. If your configuration is wrong, fix it and run 'bsmtpd dns recheck'. Otherwise run 'bsmtpd dns send' or 'bsmtpd dns skip'."

      - alert: BsmtpdCustomerWaitsForPort25
        expr: bsmtpd_port25_overdue > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "A port 25 request or abuse case reply has been unanswered for over two business days"
          action: "Run 'bsmtpd port25 list --waiting'."

      - alert: BsmtpdSignedNamesFail
        expr: |
          sum by (instance) (increase(bsmtpd_tls_connections_total{policy="tlsa", result=~"refused|unknown"}[1h]))
            > 20 + sum by (instance) (increase(bsmtpd_tls_connections_total{policy="tlsa", result="encrypted"}[1h]))
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "DANE verification is failing for most connections from {{ $labels.instance }}"
          action: "Check this node's clock and resolver, and run 'bsmtpd delivery check DOMAIN' for an affected domain."

      - alert: BsmtpdMovingAccountIsClosed
        expr: bsmtpd_account_move_closed_seconds > 60
        labels: {severity: page}
        annotations:
          summary: "An account that is moving to another cluster has been closed for over a minute"
          action: "Run 'bsmtpd account moves', and restore the connection to the destination. The account's mail is deferred until then."

      - alert: BsmtpdRuleStillHolds
        expr: bsmtpd_rules_ended_holding > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "An ended rule still has mail on hold"
          action: "Find it with 'bsmtpd rule list'. Review the mail with 'bsmtpd queue list --rule ID', then release or remove it."

      - alert: BsmtpdKeyIsWrong
        expr: bsmtpd_encryption_key_mismatch > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The active encryption key of {{ $labels.instance }} is missing or is not the first configured key"
          action: "Do not restart the node. Restore the key named by 'bsmtpd status', or run 'bsmtpd key rotate'."

      - alert: BsmtpdCertificateEnds
        expr: bsmtpd_tls_certificate_problems > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "A TLS certificate on {{ $labels.instance }} needs renewal or cannot be loaded"
          action: "Run 'bsmtpd status' for the file and expiry date. Renewed files are loaded without a restart."

      - alert: BsmtpdACMEFails
        expr: bsmtpd_acme_failures > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot obtain or renew its ACME certificate"
          action: "Run 'bsmtpd status' for the reason and the expiry date. Fix the cause, then run 'systemctl reload bsmtpd' to retry."

      - alert: BsmtpdMovedMailIsNotForwarded
        expr: bsmtpd_move_forwarding_failing > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The mail of {{ $value }} moved accounts cannot be forwarded to their new cluster"
          action: "The mail stays queued. Run 'bsmtpd account moves' to find the accounts, and 'bsmtpd account explain LOGIN' for the reason."

      - alert: BsmtpdWebhooksFail
        expr: |
          max(bsmtpd_webhooks{state="failing"}) > 4 + max(bsmtpd_webhooks{state="active"})
            or max(bsmtpd_webhook_lag_seconds) > 900
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "Most webhooks are failing, or a working webhook is over 15 minutes behind"
          action: "Run 'bsmtpd webhook list'. If the errors are similar, check the leader's resolver, clock and outbound HTTPS access."
