apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# Only this network namespace can reach the kubelet.
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupDriver: cgroupfs
oomScoreAdj: 0
failSwapOn: false
resolvConf: ""
clusterDNS: [10.200.0.1]
clusterDomain: cluster.local
# An image that is collected cannot be pulled again, and the disk is shared with other programs.
imageGCHighThresholdPercent: 100
evictionHard: { memory.available: 100Mi }
