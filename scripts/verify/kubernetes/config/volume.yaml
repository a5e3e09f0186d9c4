---
apiVersion: v1
kind: PersistentVolume
metadata: { name: NAME }
spec:
  storageClassName: local
  accessModes: [ReadWriteOnce]
  capacity: { storage: 10Gi }
  local: { path: /var/lib/volumes/NAME }
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{ key: NAME, operator: Exists }]
