# A three-node cluster with TLS. It needs the image of dist/docker/Dockerfile in a registry, and
# the secrets `peerage` and `peerage-keys`; docs/deployment.md shows how to make those.
apiVersion: v1
kind: Service
metadata:
  name: peerage-nodes
spec:
  # Nodes find each other by this name, and none is ready before they have.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: peerage
  ports:
    - {name: cluster, port: 7379}
---
apiVersion: v1
kind: Service
metadata:
  name: peerage
spec:
  selector:
    app.kubernetes.io/name: peerage
  ports:
    - {name: client, port: 6379}
    - {name: http, port: 8379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: peerage
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: peerage
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: peerage
spec:
  serviceName: peerage-nodes
  # To lower this, run shrink.sh first: a pod must hand over its data before it goes.
  replicas: 3
  # One node alone never becomes ready.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: peerage
  template:
    metadata:
      labels:
        app.kubernetes.io/name: peerage
    spec:
      # Service links would set PEERAGE_PORT to a URL.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: peerage
      containers:
        - name: peerage
          # If a release changes the peer protocol, its first pod cannot become ready, and the
          # rollout stops there. Change the image, and then restart all pods at once:
          #   kubectl delete pod -l app.kubernetes.io/name=peerage
          image: peerage:0.1.6
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: PEERAGE_NODE_ID, value: $(POD)}
            - {name: PEERAGE_ADVERTISE_HOST, value: $(POD).peerage-nodes.$(NAMESPACE).svc}
            # A bootstrap needs every seed, so no other three pods can found a cluster.
            - name: PEERAGE_SEED
              value: "peerage-nodes.$(NAMESPACE).svc:7379,\
                peerage-0.peerage-nodes.$(NAMESPACE).svc:7379,\
                peerage-1.peerage-nodes.$(NAMESPACE).svc:7379,\
                peerage-2.peerage-nodes.$(NAMESPACE).svc:7379"
            - {name: PEERAGE_BOOTSTRAP_EXPECT, value: "3"}
            # Create this ConfigMap with the value false once the cluster has formed. Pods that
            # lose their volumes then wait for it, even if all other pods are down.
            - name: PEERAGE_ALLOW_BOOTSTRAP
              valueFrom:
                configMapKeyRef: {name: peerage, key: allow-bootstrap, optional: true}
            # A pod that has lost its volume takes its own place again.
            - {name: PEERAGE_AUTO_REPLACE, value: "true"}
            - {name: PEERAGE_HTTP_HOSTS, value: "peerage,peerage.$(NAMESPACE).svc"}
            - {name: PEERAGE_LOG_FORMAT, value: json}
            - {name: PEERAGE_CLUSTER_SECRET_FILE, value: /etc/peerage/cluster.secret}
            - {name: PEERAGE_TOKENS_FILE, value: /etc/peerage/tokens}
            - {name: PEERAGE_TLS_CERT_FILE, value: /run/peerage/node.crt}
            - {name: PEERAGE_TLS_KEY_FILE, value: /run/peerage/node.key}
            - {name: PEERAGE_TLS_CA_FILE, value: /etc/peerage/ca.crt}
          ports:
            - {name: client, containerPort: 6379}
            - {name: cluster, containerPort: 7379}
            - {name: http, containerPort: 8379}
          livenessProbe:
            httpGet: {path: /health/live, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # Rollouts and evictions also wait for a pod that is still receiving its data. In an
            # outage, a pod passes as long as it can serve some keys.
            httpGet: {path: "/health/ready?stable=true", port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # The service needs a moment to stop sending new connections to this pod.
            preStop: {exec: {command: [sleep, "5"]}}
          resources:
            requests: {cpu: "1", memory: 2Gi}
            # A node takes its memory budget from this limit.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/peerage}
            - {name: credentials, mountPath: /etc/peerage, readOnly: true}
            # A pod sees only its own key. It gets a renewed one when it restarts.
            - {name: keys, subPathExpr: $(POD).crt, mountPath: /run/peerage/node.crt, readOnly: true}
            - {name: keys, subPathExpr: $(POD).key, mountPath: /run/peerage/node.key, readOnly: true}
            # `redis-cli --rdb` makes a temporary copy of the data.
            - {name: temporary, mountPath: /tmp}
      volumes:
        - {name: temporary, emptyDir: {}}
        - name: credentials
          # 288 is 0440.
          secret: {secretName: peerage, defaultMode: 288}
        - name: keys
          secret: {secretName: peerage-keys, defaultMode: 288}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
