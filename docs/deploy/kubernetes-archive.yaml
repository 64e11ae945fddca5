# Archives the cluster in kubernetes.yaml to a separate volume, for point-in-time recovery. It keeps 30 days.
#
#   kubectl exec kvd-0 -- env KVCTL_TOKEN="$(cat admin.token)" \
#     kvctl -e kvd:15000 --tls-ca /tls/ca.pem token create archive --role kvd-backup > archive.token
#   kubectl create secret generic kvd-archive --from-file=archive.token --from-file=ca/ca.pem
#   kubectl apply -f kubernetes-archive.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: kvd-archive
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 50Gi } }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kvd-archive
spec:
  replicas: 1
  # An archive can have only one writer.
  strategy: { type: Recreate }
  selector: { matchLabels: { app: kvd-archive } }
  template:
    metadata:
      labels: { app: kvd-archive }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "15100" }
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: archive
          image: kvd:local
          command: ["/bin/sh", "-c"]
          args:
            - exec kvctl -e https://kvd:15000 --tls-ca /secret/ca.pem --token-file /secret/archive.token
              archive run /archive/kvd --keep 30d --metrics 0.0.0.0:15100
          ports: [{ name: metrics, containerPort: 15100 }]
          resources:
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: archive, mountPath: /archive }
            - { name: secret, mountPath: /secret, readOnly: true }
      volumes:
        - { name: archive, persistentVolumeClaim: { claimName: kvd-archive } }
        - { name: secret, secret: { secretName: kvd-archive, defaultMode: 288 } }
