# Alert rules for Prometheus. A test shows that each fires when it should (tests/alerts.yml).
# They work with any scrape interval up to two minutes, and fire sooner with a short one. The job must be called quorate.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "The node at {{ $labels.instance }} does not answer"
          action: "Check its host: `systemctl status 'quorate@*'`. The other nodes keep running."
      # Dead nodes report nothing, so the first part finds their machine in what they reported before. The other parts need no history.
      - alert: QuorateAllNodesDown
        expr: >
          (group by (machine) (last_over_time(quorate_ready[1d]) and on (instance) up{job="quorate"} == 0) unless on (machine) quorate_ready)
          or on () max(up{job="quorate"}) == 0
          or on () absent(up{job="quorate"})
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "No node{{ with $labels.machine }} of {{ . }}{{ end }} answers"
          action: "Check the hosts: `systemctl status 'quorate@*'` says what a node waits for, or why it exited."
      - alert: QuorateNodeLost
        expr: max by (machine, of) (quorate_node_lost) == 1
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "No contact with node {{ $labels.of }} of {{ $labels.machine }}"
          action: "`quorate status` on another node shows whether its link or its database connection is broken."
      # A single sample never changes, so a window counts only if it holds two.
      - alert: QuorateMachineStandsStill
        expr: >
          max by (machine) (changes(quorate_log_index[30s]) and count_over_time(quorate_log_index[30s]) > 1) == 0
          or max by (machine) (changes(quorate_log_index[150s]) and count_over_time(quorate_log_index[150s]) > 1) == 0
          or max by (machine) (changes(quorate_log_index[5m]) and count_over_time(quorate_log_index[5m]) > 1) == 0
        labels: { severity: critical }
        annotations:
          summary: "Machine {{ $labels.machine }} is stalled"
          action: "No entries are committed to its log: run `quorate db check`."
      - alert: QuorateNobodyServes
        expr: sum by (machine) (quorate_ready) == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "No node serves {{ $labels.machine }}"
          action: "`quorate status` says why each node is not ready."
      - alert: QuorateSplit
        expr: max by (machine) (quorate_split) == 1
        labels: { severity: critical }
        annotations:
          summary: "The nodes' states of {{ $labels.machine }} differ, and none has a majority"
          action: "The nodes recompute their states automatically. If this alert persists, check their hosts' memory and disks."
      - alert: QuorateNodeDiffers
        expr: max by (machine, of) (quorate_node_differs) == 1
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.of }} of {{ $labels.machine }} was evicted: its state differed from the majority's"
          action: "`quorate digest diff {{ $labels.of }}` shows the difference; check that host's memory before `quorate node readmit`."
      - alert: QuorateMachineFailed
        expr: max by (machine) (quorate_machine_stopped) == 1 or max by (machine) (quorate_guest_crashed) == 1
        labels: { severity: critical }
        annotations:
          summary: "The guest of {{ $labels.machine }} crashed, or its machine failed"
          action: "`quorate status` says why; `quorate reset` starts it again."
      - alert: QuorateDatabaseBehind
        expr: max by (machine) (quorate_database_behind) == 1
        labels: { severity: critical }
        annotations:
          summary: "The database lacks entries that a node of {{ $labels.machine }} has executed"
          action: "The nodes hold the newer state: run `quorate db recover`. See docs/how-to/recovery.md."
      - alert: QuorateStoreMemberDown
        expr: max by (machine, of) (quorate_store_member_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Member {{ $labels.of }} of the store of {{ $labels.machine }} does not work"
          action: "`quorate check` on any host says why. One more failure may pause the guest."
      - alert: QuorateStoreFills
        expr: max by (machine, of) (quorate_store_member_database_bytes) > 700e6
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The store of {{ $labels.machine }} is not trimmed on {{ $labels.of }}"
          action: "Most archives do not keep up; `quorate check` says which. The guest pauses at 1 GiB."
      - alert: QuorateCopyIncomplete
        expr: quorate_copy_incomplete == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} cannot write its local copy of {{ $labels.machine }}"
          action: "`quorate check` on its host says why. Usually state_dir is full."
      - alert: QuorateDatabaseSlow
        expr: >
          histogram_quantile(0.9, sum by (machine, le) (rate(quorate_append_duration_seconds_bucket[5m]))) > 0.05
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "One append in ten to the log of {{ $labels.machine }} takes longer than 50 ms"
          action: "Each answer of the guest waits for an append: `quorate db check` measures the database's hosts."
      # A node that is behind knows only an older checkpoint, so the youngest counts. Without checkpoints there is no interval.
      - alert: QuorateCheckpointLate
        expr: min by (machine) (quorate_checkpoint_age_seconds) > 120 + 3 * max by (machine) (quorate_checkpoint_interval_seconds)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The newest confirmed checkpoint of {{ $labels.machine }} is {{ $value | humanizeDuration }} old"
          action: "`quorate status` shows whether a majority of the nodes is running; their journals say why a checkpoint was abandoned."
      - alert: QuorateCheckpointsFail
        expr: min by (machine) (quorate_checkpoint_age_seconds) > 900 + 6 * max by (machine) (quorate_checkpoint_interval_seconds)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.machine }} has had no confirmed checkpoint for {{ $value | humanizeDuration }}"
          action: "A restart must replay all this time, and only the database has it on disk. Run `quorate check` on every host."
      - alert: QuorateLogGrows
        expr: >
          max by (machine) (quorate_checkpoint_age_seconds) > 600
          unless on (machine) quorate_checkpoint_interval_seconds > 300
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.machine }} has had no checkpoint for 10 minutes, so its log keeps growing"
          action: "More than half of the nodes must run and agree; `quorate db check` says whether the database has free space."
      - alert: QuorateMemoryGrows
        expr: predict_linear(quorate_memory_bytes[6h], 7 * 86400) > 2 * quorate_memory_bytes
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "The node at {{ $labels.instance }} is on course to double its memory use within a week"
          action: "A node needs some memory for each GB that its guest writes to its disks: see how much it writes."
      - alert: QuorateNotProtected
        expr: max by (machine) (quorate_spare_hosts) < 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One more failure can stop {{ $labels.machine }}"
          action: "`quorate status` names the host that is missing. Stop no other one."
      - alert: QuorateProtectionLost
        expr: max by (machine, of) (quorate_incident{kind="protection-lost"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.machine }} has lost its protection, and no planned work explains that"
          action: "`quorate events --since 1h` says what has happened."
      - alert: QuorateDiskFull
        expr: max by (machine, of) (quorate_incident{kind="disk-full"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "The disk of host {{ $labels.of }} of {{ $labels.machine }} is nearly full"
          action: "Free some space in its state_dir."
      - alert: QuorateDamage
        expr: max by (machine, of) (quorate_incident{kind="damage"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "Host {{ $labels.of }} of {{ $labels.machine }} has damage that it cannot mend"
          action: "Check its disk. See docs/how-to/damage.md."
      - alert: QuorateBackupFailed
        expr: max by (machine, of) (quorate_incident{kind="backup-failed"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "A backup of {{ $labels.machine }} has failed on {{ $labels.of }}"
          action: "`quorate check` says why."
      - alert: QuorateBackupOverdue
        expr: max by (machine, of) (quorate_incident{kind="backup-overdue"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "A backup of {{ $labels.machine }} is overdue"
          action: "Run `quorate backup`, and check its timer."
      - alert: QuorateRecorderDown
        expr: quorate_recorder_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Host {{ $labels.node }} records no events of {{ $labels.machine }}"
          action: "Start quorate-recorder@.service there: several alerts depend on it."
