# A secured cluster of three members. docs/guides/kubernetes.md starts, upgrades, repairs, grows and restores it.
# Tests run these arguments with real processes, but no kubelet has run these pods.

# For clients: members that can serve requests.
apiVersion: v1
kind: Service
metadata:
  name: raftnode
  labels:
    app.kubernetes.io/name: raftnode
spec:
  selector:
    app.kubernetes.io/name: raftnode
  ports:
    - name: client
      port: 7420
---
# For members, which must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: raftnode-members
  labels:
    app.kubernetes.io/name: raftnode
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: raftnode
  ports:
    - name: client
      port: 7420
    - name: peer
      port: 7421
---
# Holds back the drain of a node. A rolling update would ignore it.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raftnode
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: raftnode
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raftnode
  labels:
    app.kubernetes.io/name: raftnode
spec:
  serviceName: raftnode-members
  replicas: 3
  # All members must be up to form the cluster.
  podManagementPolicy: Parallel
  # A rolling update can stop a member while another one is down. So a change takes effect only when you restart the
  # pods, as the guide shows.
  updateStrategy:
    type: OnDelete
    # Clears the default of an existing StatefulSet, which would refuse OnDelete.
    rollingUpdate: null
  selector:
    matchLabels:
      app.kubernetes.io/name: raftnode
  template:
    metadata:
      labels:
        app.kubernetes.io/name: raftnode
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: raftnode
      terminationGracePeriodSeconds: 40
      containers:
        - name: raftnoded
          image: registry.example/raftnode:0.7.0
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: DOMAIN
              value: raftnode-members.$(NAMESPACE).svc
            # Change it if your Kubernetes cluster has another DNS domain.
            - name: CLUSTER_DOMAIN
              value: cluster.local
            # Only a pod that joins a running cluster needs it.
            - name: RAFTNODED_TOKEN
              valueFrom:
                secretKeyRef:
                  name: raftnode-invitation
                  key: token
                  optional: true
          # The credentials for a schedule of backups, if you have one.
          envFrom:
            - secretRef:
                name: raftnode-backup
                optional: true
          args:
            - --name=$(POD)
            # The founders. The list stays as it is if you add replicas.
            - --peers=raftnode-0=raftnode-0.$(DOMAIN):7421,raftnode-1=raftnode-1.$(DOMAIN):7421,raftnode-2=raftnode-2.$(DOMAIN):7421
            - --rejoin
            - --ca=/etc/raftnode/ca.pem
            - --listen=0.0.0.0:7420
            - --advertise=$(POD).$(DOMAIN):7420
            - --peer-listen=0.0.0.0:7421
            - --peer-advertise=$(POD).$(DOMAIN):7421
            - --health-listen=0.0.0.0:7422
            # Each name by which DNS finds the two Services and this pod.
            - --tls-name=raftnode,raftnode.$(NAMESPACE),raftnode.$(NAMESPACE).svc,raftnode.$(NAMESPACE).svc.$(CLUSTER_DOMAIN),raftnode-members,raftnode-members.$(NAMESPACE),$(DOMAIN),$(DOMAIN).$(CLUSTER_DOMAIN),$(POD).raftnode-members,$(POD).raftnode-members.$(NAMESPACE),$(POD).$(DOMAIN).$(CLUSTER_DOMAIN)
          ports:
            - name: client
              containerPort: 7420
            - name: peer
              containerPort: 7421
            - name: health
              containerPort: 7422
          livenessProbe:
            httpGet:
              path: /livez
              port: health
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec:
                # Until then, clients no longer connect to this member.
                command: ["sleep", "5"]
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
            # The member takes its --max-memory from this limit. Without one, it counts on all memory of the node.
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
            - name: ca
              mountPath: /etc/raftnode
              readOnly: true
      volumes:
        - name: ca
          secret:
            secretName: raftnode-ca
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 10Gi
