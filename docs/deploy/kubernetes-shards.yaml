# A search in four shards, without a server. Needs a storage class with ReadWriteMany, and an image with
# chaosrun and the project, whose search.kdl is in the working directory.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shards}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 20Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: shards}
spec:
  completionMode: Indexed
  # Must equal the number after the slash in --partition.
  completions: 4
  parallelism: 4
  backoffLimitPerIndex: 2
  # Two pods must never write to one shard's directory.
  podReplacementPolicy: Failed
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000}
      containers:
        - name: shard
          image: registry.example/my-project:1
          command: [sh, -uc]
          # A retry starts its shard again. Every verdict completes the shard, since the merge decides.
          args:
            - |
              shard=$((JOB_COMPLETION_INDEX + 1))
              chaosrun explore search.kdl --no-exchange --partition "$shard/4" --jobs 4 \
                --discard-findings --out "/results/shards/$shard"
              code=$?
              case $code in 0 | 1 | 5) exit 0 ;; *) exit "$code" ;; esac
          resources: {requests: {cpu: "4", memory: 8Gi}, limits: {memory: 8Gi}}
          volumeMounts: [{name: results, mountPath: /results}]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      volumes: [{name: results, persistentVolumeClaim: {claimName: shards}}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: merge}
spec:
  # Kubernetes has no dependencies between Jobs. Set this to false when the shards have ended.
  suspend: true
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000}
      containers:
        - name: merge
          image: registry.example/my-project:1
          command: [chaosrun, merge, /results/shards, --out, /results/merged]
          resources: {requests: {cpu: "4", memory: 8Gi}, limits: {memory: 8Gi}}
          volumeMounts: [{name: results, mountPath: /results}]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      volumes: [{name: results, persistentVolumeClaim: {claimName: shards}}]
