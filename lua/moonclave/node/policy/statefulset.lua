-- The membership policy for the pods of a Kubernetes StatefulSet.
return require "moonclave.policy"
