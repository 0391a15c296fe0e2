# As alerts.yaml, for alerts that take days: in steps of a minute they would be slow to test.
rule_files: [RULES]
evaluation_interval: 1h
tests:
  - name: the last good rehearsal was at 01:00; in another ensemble there was none, a third has no follower
    interval: 1h
    input_series:
      - {series: 'coord_backup_rehearsed_seconds{job="coord", instance="1"}', values: 0 3600x50}
      - {series: 'coord_backup_rehearsed_seconds{job="coord", instance="2"}', values: 0x51}
      - {series: 'coord_backup_until_seconds{job="coord", instance="1"}', values: 0+3600x51}
      - {series: 'coord_backup_rehearsed_seconds{job="never", instance="1"}', values: 0x51}
      - {series: 'coord_backup_until_seconds{job="never", instance="1"}', values: 0+3600x51}
      - {series: 'coord_backup_rehearsed_seconds{job="unfollowed", instance="1"}', values: 0x51}
      - {series: 'coord_backup_until_seconds{job="unfollowed", instance="1"}', values: 0x51}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 47h, exp_samples: []}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 50h
        exp_samples:
          - {labels: '{alertname="CoordRehearsalOverdue", job="coord"}', value: 1}
          - {labels: '{alertname="CoordNeverRehearsed", job="never"}', value: 1}
    alert_rule_test:
      - alertname: CoordRehearsalOverdue
        eval_time: 50h
        exp_alerts:
          - exp_labels: {job: coord}
            exp_annotations:
              summary: "the last good rehearsal of a restore was at 1970-01-01 01:00:00 +0000 UTC: run `coord backup check --rehearse` on the follower's folder"
  - name: access is opened for two days; other ensembles were never closed, or wait with an empty folder
    interval: 1h
    input_series:
      - {series: 'coord_access_closed{job="coord", instance="1"}', values: 0 1 0x48 1}
      - {series: 'coord_access_closed{job="never", instance="1"}', values: 0x51}
      - {series: 'coord_access_closed{job="empty", instance="1"}', values: 1 1 0x49}
      - {series: 'coord_serving{job="empty", instance="1"}', values: 1 1 0x49}
    promql_expr_test:
      - {expr: &opened 'count by (job) (ALERTS{alertname="CoordAccessOpened", alertstate="firing"})', eval_time: 1h, exp_samples: []}
      - {expr: *opened, eval_time: 2h, exp_samples: [{labels: '{job="coord"}', value: 1}]}
      - {expr: *opened, eval_time: 50h, exp_samples: [{labels: '{job="coord"}', value: 1}]}
      - {expr: *opened, eval_time: 51h, exp_samples: []}
