# Each alert of systemd/examples/quorate-alerts.yml fires when it should, and not before: `promtool test rules` (tests/documents.rs).
rule_files: [../systemd/examples/quorate-alerts.yml]
evaluation_interval: 15s
tests:
  - name: all is well
    interval: 5s
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: '1x200' }
      - { series: 'quorate_ready{machine="door", node="a"}', values: '1x200' }
      - { series: 'quorate_node_lost{machine="door", node="a", of="b"}', values: '0x200' }
      - { series: 'quorate_node_differs{machine="door", node="a", of="b"}', values: '0x200' }
      - { series: 'quorate_split{machine="door", node="a"}', values: '0x200' }
      - { series: 'quorate_machine_stopped{machine="door", node="a"}', values: '0x200' }
      - { series: 'quorate_guest_crashed{machine="door", node="a"}', values: '0x200' }
      - { series: 'quorate_log_index{machine="door", node="a"}', values: '0+100x200' }
      - { series: 'quorate_checkpoint_age_seconds{machine="door", node="a"}', values: '10x200' }
      - { series: 'quorate_checkpoint_interval_seconds{machine="door", node="a"}', values: '10x200' }
      - { series: 'quorate_database_behind{machine="door", node="a"}', values: '0x200' }
      - { series: 'quorate_append_duration_seconds_bucket{machine="door", node="a", le="0.0512"}', values: '0+100x200' }
      - { series: 'quorate_append_duration_seconds_bucket{machine="door", node="a", le="+Inf"}', values: '0+100x200' }
    alert_rule_test:
      - { eval_time: 10m, alertname: QuorateNodeDown }
      - { eval_time: 10m, alertname: QuorateNodeLost }
      - { eval_time: 10m, alertname: QuorateMachineStandsStill }
      - { eval_time: 10m, alertname: QuorateNobodyServes }
      - { eval_time: 10m, alertname: QuorateSplit }
      - { eval_time: 10m, alertname: QuorateNodeDiffers }
      - { eval_time: 10m, alertname: QuorateMachineFailed }
      - { eval_time: 10m, alertname: QuorateDatabaseSlow }
      - { eval_time: 10m, alertname: QuorateAllNodesDown }
      - { eval_time: 10m, alertname: QuorateDatabaseBehind }
      - { eval_time: 10m, alertname: QuorateCheckpointLate }
      - { eval_time: 10m, alertname: QuorateCheckpointsFail }
      - { eval_time: 10m, alertname: QuorateLogGrows }
      - { eval_time: 10m, alertname: QuorateMemoryGrows }

  - name: QuorateNodeDown
    interval: 5s
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: '0x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateNodeDown", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateNodeLost
    interval: 5s
    input_series:
      - { series: 'quorate_node_lost{machine="door", node="a", of="b"}', values: '1x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateNodeLost", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateMachineStandsStill
    interval: 5s
    input_series:
      - { series: 'quorate_log_index{machine="door", node="a"}', values: '7x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateMachineStandsStill", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateNobodyServes
    interval: 5s
    input_series:
      - { series: 'quorate_ready{machine="door", node="a"}', values: '0x200' }
      - { series: 'quorate_ready{machine="door", node="b"}', values: '0x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateNobodyServes", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateSplit
    interval: 5s
    input_series:
      - { series: 'quorate_split{machine="door", node="a"}', values: '1x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateSplit", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateNodeDiffers
    interval: 5s
    input_series:
      - { series: 'quorate_node_differs{machine="door", node="a", of="b"}', values: '1x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateNodeDiffers", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateMachineFailed
    interval: 5s
    input_series:
      - { series: 'quorate_machine_stopped{machine="door", node="a"}', values: '0x200' }
      - { series: 'quorate_guest_crashed{machine="door", node="a"}', values: '1x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateMachineFailed", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateDatabaseSlow
    interval: 5s
    input_series:
      - { series: 'quorate_append_duration_seconds_bucket{machine="door", node="a", le="0.0512"}', values: '0+80x200' }
      - { series: 'quorate_append_duration_seconds_bucket{machine="door", node="a", le="0.1024"}', values: '0+100x200' }
      - { series: 'quorate_append_duration_seconds_bucket{machine="door", node="a", le="+Inf"}', values: '0+100x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateDatabaseSlow", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateAllNodesDown
    interval: 5s
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: '1x12 0x200' }
      - { series: 'up{job="quorate", instance="b"}', values: '1x36 0x200' }
      - { series: 'up{job="quorate", instance="c"}', values: '1x200' }
      - { series: 'quorate_ready{machine="door", instance="a"}', values: '1x12 stale' }
      - { series: 'quorate_ready{machine="door", instance="b"}', values: '1x36 stale' }
      - { series: 'quorate_ready{machine="mail", instance="c"}', values: '1x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateAllNodesDown", alertstate="firing"})'
        eval_time: 2m
        exp_samples: []
      - expr: 'count(ALERTS{alertname="QuorateAllNodesDown", alertstate="firing"})'
        eval_time: 4m
        exp_samples: [{ labels: '{}', value: 1 }]
      - expr: 'count(ALERTS{alertname="QuorateAllNodesDown", alertstate="firing", machine="door"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: no node has ever answered
    interval: 1m
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: '0x20' }
      - { series: 'up{job="quorate", instance="b"}', values: '0x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateAllNodesDown", alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: Prometheus has lost all its targets
    interval: 1m
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: '1x5 stale' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateAllNodesDown", alertstate="firing"})'
        eval_time: 5m
        exp_samples: []
      - expr: 'count(ALERTS{alertname="QuorateAllNodesDown", alertstate="firing"})'
        eval_time: 8m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: a machine was removed, and its targets with it
    interval: 1m
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: '1x5 stale' }
      - { series: 'up{job="quorate", instance="c"}', values: '1x20' }
      - { series: 'quorate_ready{machine="door", instance="a"}', values: '1x5 stale' }
      - { series: 'quorate_ready{machine="mail", instance="c"}', values: '1x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{severity="critical"})'
        eval_time: 15m
        exp_samples: []

  - name: a machine runs, and then stands still, at Prometheus' default interval
    interval: 1m
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: '1x30' }
      - { series: 'quorate_log_index{machine="door", node="a"}', values: '0+1200x10 12000x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{severity="critical"})'
        eval_time: 15s
        exp_samples: []
      - expr: 'count(ALERTS{severity="critical"})'
        eval_time: 5m
        exp_samples: []
      - expr: 'count(ALERTS{severity="critical"})'
        eval_time: 5m15s
        exp_samples: []
      - expr: 'count(ALERTS{severity="critical"})'
        eval_time: 5m45s
        exp_samples: []
      - expr: 'count(ALERTS{alertname="QuorateMachineStandsStill", alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{ labels: '{}', value: 1 }]
      - expr: 'count(ALERTS{alertname="QuorateMachineStandsStill", alertstate="firing"})'
        eval_time: 15m15s
        exp_samples: [{ labels: '{}', value: 1 }]
      - expr: 'count(ALERTS{alertname="QuorateMachineStandsStill", alertstate="firing"})'
        eval_time: 15m45s
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: the database is slow at Prometheus' default interval
    interval: 1m
    input_series:
      - { series: 'quorate_append_duration_seconds_bucket{machine="door", node="a", le="0.0512"}', values: '0+80x20' }
      - { series: 'quorate_append_duration_seconds_bucket{machine="door", node="a", le="0.1024"}', values: '0+100x20' }
      - { series: 'quorate_append_duration_seconds_bucket{machine="door", node="a", le="+Inf"}', values: '0+100x20' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateDatabaseSlow", alertstate="firing"})'
        eval_time: 15m30s
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateDatabaseBehind
    interval: 5s
    input_series:
      - { series: 'quorate_database_behind{machine="door", node="a"}', values: '0x24 1x200' }
      - { series: 'quorate_database_behind{machine="door", node="b"}', values: '0x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateDatabaseBehind", alertstate="firing"})'
        eval_time: 1m
        exp_samples: []
      - expr: 'count(ALERTS{alertname="QuorateDatabaseBehind", alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateStoreMemberDown
    interval: 5s
    input_series:
      - { series: 'quorate_store_member_up{machine="door", node="a", of="b"}', values: '1x24 0x200' }
      - { series: 'quorate_store_member_up{machine="door", node="a", of="c"}', values: '1x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateStoreMemberDown", alertstate="firing"})'
        eval_time: 2m30s
        exp_samples: []
      - expr: 'count(ALERTS{alertname="QuorateStoreMemberDown", alertstate="firing"})'
        eval_time: 4m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateStoreFills
    interval: 5s
    input_series:
      - { series: 'quorate_store_member_database_bytes{machine="door", node="a", of="b"}', values: '200000000x24 800000000x200' }
      - { series: 'quorate_store_member_database_bytes{machine="door", node="a", of="c"}', values: '200000000x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateStoreFills", alertstate="firing"})'
        eval_time: 2m30s
        exp_samples: []
      - expr: 'count(ALERTS{alertname="QuorateStoreFills", alertstate="firing"})'
        eval_time: 4m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateCopyIncomplete
    interval: 5s
    input_series:
      - { series: 'quorate_copy_incomplete{machine="door", node="a"}', values: '0x24 1x200' }
      - { series: 'quorate_copy_incomplete{machine="door", node="b"}', values: '0x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateCopyIncomplete", alertstate="firing"})'
        eval_time: 1m
        exp_samples: []
      - expr: 'count(ALERTS{alertname="QuorateCopyIncomplete", alertstate="firing"})'
        eval_time: 5m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateCheckpointLate
    interval: 1m
    input_series:
      - { series: 'quorate_checkpoint_age_seconds{machine="door", node="a"}', values: '0+60x30' }
      - { series: 'quorate_checkpoint_interval_seconds{machine="door", node="a"}', values: '10x30' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateCheckpointLate", alertstate="firing"})'
        eval_time: 2m
        exp_samples: []
      - expr: 'count(ALERTS{alertname="QuorateCheckpointLate", alertstate="firing"})'
        eval_time: 5m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateCheckpointsFail
    interval: 1m
    input_series:
      - { series: 'quorate_checkpoint_age_seconds{machine="door", node="a"}', values: '0+60x30' }
      - { series: 'quorate_checkpoint_interval_seconds{machine="door", node="a"}', values: '10x30' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateCheckpointsFail", alertstate="firing"})'
        eval_time: 15m
        exp_samples: []
      - expr: 'count(ALERTS{alertname="QuorateCheckpointsFail", alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: checkpoints are an hour apart
    interval: 1m
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: '1x60' }
      - { series: 'quorate_checkpoint_age_seconds{machine="door", node="a"}', values: '0+60x60' }
      - { series: 'quorate_checkpoint_interval_seconds{machine="door", node="a"}', values: '3600x60' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertstate="firing"})'
        eval_time: 59m
        exp_samples: []

  - name: QuorateLogGrows
    interval: 5s
    input_series:
      - { series: 'quorate_checkpoint_age_seconds{machine="door", node="a"}', values: '0+10x200' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateLogGrows", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateMemoryGrows
    interval: 5s
    input_series:
      - { series: 'quorate_memory_bytes{machine="door", node="a"}', values: '1e8+1e5x20000' }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateMemoryGrows", alertstate="firing"})'
        eval_time: 14h
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateNotProtected
    interval: 1m
    input_series:
      - { series: 'quorate_spare_hosts{machine="door", node="a"}', values: '1x12 0x17' }
    alert_rule_test:
      - { eval_time: 14m, alertname: QuorateNotProtected }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateNotProtected", alertstate="firing"})'
        eval_time: 25m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateProtectionLost
    interval: 1m
    input_series:
      - { series: 'quorate_incident{machine="door", node="a", kind="protection-lost", of="b"}', values: '_x15 1x15' }
    alert_rule_test:
      - { eval_time: 14m, alertname: QuorateProtectionLost }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateProtectionLost", alertstate="firing"})'
        eval_time: 25m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateDiskFull
    interval: 1m
    input_series:
      - { series: 'quorate_incident{machine="door", node="a", kind="disk-full", of="b"}', values: '_x15 1x15' }
    alert_rule_test:
      - { eval_time: 14m, alertname: QuorateDiskFull }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateDiskFull", alertstate="firing"})'
        eval_time: 25m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateDamage
    interval: 1m
    input_series:
      - { series: 'quorate_incident{machine="door", node="a", kind="damage", of="b"}', values: '_x15 1x15' }
    alert_rule_test:
      - { eval_time: 14m, alertname: QuorateDamage }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateDamage", alertstate="firing"})'
        eval_time: 25m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateBackupFailed
    interval: 1m
    input_series:
      - { series: 'quorate_incident{machine="door", node="a", kind="backup-failed", of="b"}', values: '_x15 1x15' }
    alert_rule_test:
      - { eval_time: 14m, alertname: QuorateBackupFailed }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateBackupFailed", alertstate="firing"})'
        eval_time: 25m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateBackupOverdue
    interval: 1m
    input_series:
      - { series: 'quorate_incident{machine="door", node="a", kind="backup-overdue", of="b"}', values: '_x15 1x15' }
    alert_rule_test:
      - { eval_time: 14m, alertname: QuorateBackupOverdue }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateBackupOverdue", alertstate="firing"})'
        eval_time: 25m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: QuorateRecorderDown
    interval: 1m
    input_series:
      - { series: 'quorate_recorder_up{machine="door", node="a"}', values: '1x12 0x17' }
    alert_rule_test:
      - { eval_time: 14m, alertname: QuorateRecorderDown }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="QuorateRecorderDown", alertstate="firing"})'
        eval_time: 25m
        exp_samples: [{ labels: '{}', value: 1 }]
