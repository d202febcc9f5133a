{{- /*
Passwords and a certificate for releases that don't bring their own. They are generated once, and are kept on uninstall
like the volumes that depend on them. A tool that renders the chart without `lookup` can't see the existing Secrets, and
generates new values. The Secrets are immutable, so that applying those values fails.
*/}}
{{- $secrets := dict }}

{{- if not (or .Values.insecure .Values.auth.existingSecret) }}
{{- $name := include "quorate.authSecret" . }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
{{- $data = dict }}
{{- range list "admin" "metrics" "backup" }}{{ $_ := set $data (printf "%s-password" .) (randAlphaNum 32 | b64enc) }}{{ end }}
{{- end }}
{{- $_ := set $secrets $name $data }}
{{- end }}

{{- if not (or .Values.tls.existingSecret .Values.tls.certManager.enabled) }}
{{- $name := include "quorate.tlsSecret" . }}
{{- $dnsNames := include "quorate.dnsNames" . }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
{{- $ca := genCA "Quorate CA" 3650 }}
{{- $names := include "quorate.certificateNames" . | fromJson }}
{{- $node := genSignedCert (include "quorate.name" .) $names.ips $names.dns 3650 $ca }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $node.Cert) "tls.key" (b64enc $node.Key) "dns-names" (b64enc $dnsNames) }}
{{- else if ne (get $data "dns-names" | b64dec) $dnsNames }}
{{- fail (printf "the certificate in the Secret %s was generated for other DNS names; restore tls.extraDnsNames and clusterDomain, or switch to tls.existingSecret or cert-manager" $name) }}
{{- end }}
{{- $_ := set $secrets $name $data }}
{{- end }}

{{- range $name, $data := $secrets }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data: {{- toYaml $data | nindent 2 }}
{{- end }}
