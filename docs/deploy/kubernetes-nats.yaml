# A NATS server, workers and a coordinator. Needs a Secret `nats` with a `password` of letters and digits, and
# an image with chaosrun and the project, whose search.kdl is in the working directory.
apiVersion: v1
kind: Service
metadata: {name: nats}
spec:
  selector: {app: nats}
  ports: [{port: 4222}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: nats}
spec:
  # Two unrelated servers behind one Service would separate the workers from the coordinator.
  strategy: {type: Recreate}
  selector: {matchLabels: {app: nats}}
  template:
    metadata: {labels: {app: nats}}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000}
      containers:
        - name: nats
          image: nats:2.11-alpine
          command: [nats-server]
          args: [--jetstream, --store_dir=/data, --http_port=8222, --user=chaosrun, --pass=$(PASSWORD)]
          env:
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: nats, key: password}}}
          readinessProbe: {httpGet: {path: /healthz, port: 8222}, periodSeconds: 2}
          resources: {requests: {cpu: "1", memory: 1Gi}}
          volumeMounts: [{name: data, mountPath: /data}]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      # The coordinator restores whatever the server loses.
      volumes: [{name: data, emptyDir: {}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  replicas: 4
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000}
      containers:
        - name: worker
          image: registry.example/my-project:1
          command: [chaosrun, worker, "nats://chaosrun:$(PASSWORD)@nats:4222", --jobs, "4"]
          env:
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: nats, key: password}}}
          resources: {requests: {cpu: "4", memory: 8Gi}, limits: {memory: 8Gi}}
          volumeMounts: [{name: cache, mountPath: /cache}]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      volumes: [{name: cache, emptyDir: {}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: results}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 20Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: coordinator}
spec:
  backoffLimit: 10
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
      # Verdicts and invalid input are final. A kill or an unreachable server (69) is retried.
      - {action: FailJob, onExitCodes: {operator: In, values: [1, 2, 3, 4, 5, 6, 70]}}
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000}
      containers:
        - name: coordinator
          image: registry.example/my-project:1
          command: [sh, -euc]
          args:
            - |
              out=/results/search server=nats://chaosrun:$PASSWORD@nats:4222
              if [ -e "$out/checkpoint.json" ]; then exec chaosrun resume "$out" --on "$server"; fi
              exec chaosrun explore search.kdl --out "$out" --on "$server"
          env:
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: nats, key: password}}}
            - {name: XDG_CACHE_HOME, value: /results/cache}
          resources: {requests: {cpu: "4", memory: 8Gi}, limits: {memory: 8Gi}}
          volumeMounts: [{name: results, mountPath: /results}]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      volumes: [{name: results, persistentVolumeClaim: {claimName: results}}]
