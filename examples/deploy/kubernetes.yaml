# Three nodes in any namespace. They know each other by name, so all pods may be replaced at once.
# Set `image`, and create the secret first: `moonclave help install` has the commands.
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: moonclave }
spec:
  serviceName: moonclave-nodes
  replicas: 3
  podManagementPolicy: Parallel # no pod is ready until a majority runs
  minReadySeconds: 10
  selector:
    matchLabels: { app: moonclave }
  template:
    metadata:
      labels: { app: moonclave }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 0
        fsGroup: 0 # a node accepts a secret that its group can read only as root:root with mode 440
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: moonclave }
      containers:
        - name: moonclave
          image: moonclave:0.2.0
          args:
            - start
            - --id=$(POD)
            - --addr=0.0.0.0:5001
            - --advertise=$(POD).moonclave-nodes:5001
            - --http-port=9091
            - --data=/data/node
            - "--peers=moonclave-0=moonclave-0.moonclave-nodes:5001,\
              moonclave-1=moonclave-1.moonclave-nodes:5001,\
              moonclave-2=moonclave-2.moonclave-nodes:5001"
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: MOONCLAVE_SECRET_FILE, value: /secret/cluster.secret }
          ports:
            - { name: rpc, containerPort: 5001 }
            - { name: http, containerPort: 9091 }
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
          resources:
            requests: { cpu: 250m, memory: 1Gi }
            limits: { memory: 1Gi } # a new cluster derives state_bytes_max from this
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /secret, readOnly: true }
      volumes:
        - name: secret
          secret: { secretName: moonclave, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
# The nodes' names. They must resolve before the pods are ready.
apiVersion: v1
kind: Service
metadata: { name: moonclave-nodes }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: moonclave }
  ports: [{ name: rpc, port: 5001 }]
---
# For clients: any node that is ready.
apiVersion: v1
kind: Service
metadata: { name: moonclave }
spec:
  selector: { app: moonclave }
  ports: [{ name: rpc, port: 5001 }, { name: http, port: 9091 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: moonclave }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: moonclave }
