{{- /*
The Job runs before an upgrade or a rollback, so a refused fleet leaves the release as it was. It therefore needs its own
copy of the files. It also runs after an installation, which may resume from a store that has another fleet.

Argo CD cannot tell an installation from an upgrade, and would run the Job before there is a server. It prefers its own
annotations, which put the Job after the servers.
*/}}
{{- if include "tidegate.appliesFleet" . }}
{{- $name := printf "%s-apply" (include "tidegate.name" .) }}
{{- $component := list . "apply" }}
{{- $fleet := list . $name }}
{{- $apply := .Values.fleet.apply | default dict }}
{{- $timeout := $apply.timeoutSeconds | default 280 | int }}
{{- $events := "post-install,pre-upgrade,pre-rollback" }}
{{- range (include "tidegate.fleetDirectories" $fleet | fromYaml).directories }}
{{- if hasKey . "files" }}
---
apiVersion: v1
kind: ConfigMap
{{- /* Not last, because Helm trims a document, and a policy's hash covers its final newline. */}}
data:
  {{- toYaml .files | nindent 2 }}
metadata:
  {{- include "tidegate.metadata" (list $ .configMap) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/sync-wave: "0"
{{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "tidegate.metadata" (list . $name) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/sync-wave: "1"
spec:
  # Another attempt would send a fleet that has harmed its canary to users again.
  backoffLimit: 0
  activeDeadlineSeconds: {{ $timeout }}
  template:
    metadata:
      {{- include "tidegate.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "tidegate.podSpec" $component | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: apply
          {{- include "tidegate.container" . | nindent 10 }}
          command: [/usr/bin/tidegate]
          args:
            - config
            - apply
            - /etc/tidegate/fleet
            - --yes
            - --require-approval
            {{- with $apply.approveWidening }}
            - --approve-widening={{ . }}
            {{- end }}
            {{- range $value := list "acceptGap" "acceptRefusals" "atOnce" "skipProbes" "yesRemove" }}
            {{- if get $apply $value }}
            - --{{ kebabcase $value }}
            {{- end }}
            {{- end }}
            {{- /* The deadline deletes the pod with its log, so the CLI gives up first, and says why. */}}
            - --wait-for-server={{ div (mul $timeout 3) 4 }}s
            - {{ $apply.reason | default (printf "Helm release %s/%s" .Release.Namespace .Release.Name) | printf "--reason=%s" | quote }}
            {{- include "tidegate.clientArgs" (list . $apply.servers) | nindent 12 }}
          resources:
            requests: { cpu: 100m, memory: 64Mi }
          volumeMounts:
            {{- include "tidegate.fleetMounts" $fleet | trim | nindent 12 }}
            - { name: token, mountPath: /etc/tidegate/token, readOnly: true }
            - { name: tls, mountPath: /etc/tidegate/tls, readOnly: true }
      volumes:
        {{- include "tidegate.fleetVolumes" $fleet | trim | nindent 8 }}
        {{- $token := $apply.tokenSecretName | default "tidegate-apply-token" }}
        {{- include "tidegate.secretVolume" (list "token" $token "token") | nindent 8 }}
        # Only the CA, and not the server's key.
        {{- include "tidegate.secretVolume" (list "tls" .Values.tls.secretName "ca.crt") | nindent 8 }}
---
# Argo CD does not compare hooks. It updates this only after the Job has succeeded, so a refused fleet stays out of sync,
# and a new approval starts a sync.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "tidegate.metadata" (list . (printf "%s-applied" (include "tidegate.name" .))) | nindent 2 }}
  annotations:
    argocd.argoproj.io/sync-wave: "2"
data:
  checksum: {{ toJson .Values.fleet | sha256sum | quote }}
{{- end }}
