# Loads the dashboards into the folder "Tidegate". Install it as /etc/grafana/provisioning/dashboards/tidegate.yml.
apiVersion: 1
providers:
  - name: tidegate
    type: file
    folder: Tidegate
    options:
      path: /var/lib/grafana/dashboards/tidegate
