# A pod that holds the volume of the first member while a backup is restored. See docs/guides/kubernetes.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-raftnode-0
  labels:
    app.kubernetes.io/name: raftnode
spec:
  accessModes: ["ReadWriteOnce"]
  resources:
    requests:
      storage: 10Gi
---
apiVersion: v1
kind: Pod
metadata:
  name: raftnode-restore
spec:
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile:
      type: RuntimeDefault
  terminationGracePeriodSeconds: 1
  containers:
    - name: restore
      image: registry.example/raftnode:0.7.0
      command: ["sleep", "infinity"]
      # The credentials for a schedule of backups, if you have one.
      envFrom:
        - secretRef:
            name: raftnode-backup
            optional: true
      # With the limit of a member, the restore refuses a backup that would not fit.
      resources:
        limits:
          memory: 1Gi
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: ["ALL"]
      volumeMounts:
        - name: data
          mountPath: /var/lib/raftnoded
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-raftnode-0
