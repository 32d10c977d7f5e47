# One rule for every kind of problem. List this file under `rule_files`, and scrape the nodes at the office.
groups:
  - name: wattle
    rules:
      - alert: WattleProblem
        # Each node reports the same problems. The value is 0 while `wattle alert silence` applies.
        expr: max by (id, kind, severity, site, app) (wattle_problem) == 1
        for: 1m
        annotations:
          summary: "{{ $labels.id }}"
          description: "For the cause and what to do: wattle status --check"
