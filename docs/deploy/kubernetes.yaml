# Three replicas, each with a volume of its own. A pod that is lost comes back with its data; one whose volume is lost
# resyncs from the others. Clients use kvd:15000 inside the Kubernetes cluster.
#
#   kvctl cert create --dir ca --hosts kvd --also kvd-0.kvd-peers,kvd-1.kvd-peers,kvd-2.kvd-peers
#   kubectl create secret generic kvd-tls \
#     --from-file=ca/ca.pem --from-file=ca/kvd.pem --from-file=ca/kvd.key
#   kubectl apply -f kubernetes.yaml
#   kubectl wait statefulset/kvd --for=jsonpath='{.status.readyReplicas}'=3 --timeout=10m
#   kubectl exec kvd-0 -- kvctl -e kvd:15000 --tls-ca /tls/ca.pem --tls-cert /tls/kvd.pem --tls-key /tls/kvd.key \
#     auth enable > admin.token
#
# Keep ca/ca.key secret: it issues certificates. Until the last command, the replicas serve only the holders of a
# certificate. Afterward, clients need a token (docs/guide/SECURITY.md).
apiVersion: v1
kind: Service
metadata:
  name: kvd
spec:
  # One address for clients, which leads to the replicas that are ready.
  selector: { app: kvd }
  ports: [{ name: kvd, port: 15000 }]
---
apiVersion: v1
kind: Service
metadata:
  name: kvd-peers
spec:
  # Gives each replica a stable name.
  clusterIP: None
  # Replicas have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: kvd }
  ports: [{ name: kvd, port: 15000 }]
---
# A node drain or an upgrade may evict a replica only while the other two are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvd
spec:
  maxUnavailable: 1
  # By default, not even a crashing pod can be evicted once two are down, so no rollout could repair them.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector: { matchLabels: { app: kvd } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvd
spec:
  serviceName: kvd-peers
  replicas: 3
  # The first start needs all of them at once.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate can delete a healthy pod while another is down. After a change to this StatefulSet, run
  # kubernetes-rollout.sh, which obeys the PodDisruptionBudget. The null clears the settings of an earlier RollingUpdate.
  # (The deletion happens if the feature gate MaxUnavailableStatefulSet is off: https://github.com/kubernetes/kubernetes/issues/96218.)
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector: { matchLabels: { app: kvd } }
  template:
    metadata:
      labels: { app: kvd }
    spec:
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        # Otherwise every start goes through all files of the volume.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Two replicas on one node would be lost together. To try it on a single node, leave this out.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: kvd } } }
      containers:
        - name: kvd
          image: kvd:local
          # kvd-0 is replica 1, and so on. Once the members have changed, --peers must list the current ones.
          command: ["/bin/sh", "-c"]
          args:
            - exec kvd --id $((${HOSTNAME##*-} + 1)) --data /data/replica --listen 0.0.0.0:15000
              --peers 1=kvd-0.kvd-peers:15000,2=kvd-1.kvd-peers:15000,3=kvd-2.kvd-peers:15000
              --tls-ca /tls/ca.pem --tls-cert /tls/kvd.pem --tls-key /tls/kvd.key
          ports: [{ name: kvd, containerPort: 15000 }]
          # Probes liveness, not readiness: a replica without a quorum must not be restarted. Startup reads all data first.
          startupProbe:
            { httpGet: { path: /livez, port: kvd, scheme: HTTPS }, periodSeconds: 2, failureThreshold: 300 }
          # A machine that is busy for some seconds must not lose its replica.
          livenessProbe:
            httpGet: { path: /livez, port: kvd, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            { httpGet: { path: /readyz, port: kvd, scheme: HTTPS }, periodSeconds: 2, timeoutSeconds: 2 }
          # docs/guide/SIZING.md shows how to adjust these, and the size of the volume.
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext:
            { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tls, mountPath: /tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tls, secret: { secretName: kvd-tls, defaultMode: 288 } }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
