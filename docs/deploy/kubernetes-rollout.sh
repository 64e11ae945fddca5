#!/bin/sh
# Replaces the pods of the StatefulSet in kubernetes.yaml that have an older template, without losing the majority.
# Arguments are passed on to kubectl. It is safe to interrupt the script, and to run it again.
#
#   sh kubernetes-rollout.sh [--namespace NAME] [--context NAME]
#
# It evicts pods instead of deleting them. The API server then applies the PodDisruptionBudget, and refuses to evict a
# healthy pod while another is not ready, even if a node is being drained at the same time. A pod that is not ready
# serves no writes, so it is replaced at once. If all pods crash, for example for lack of memory, correct the
# StatefulSet and run this script.
set -eu

# Without the budget, every eviction would succeed at once.
policy=$(kubectl "$@" get poddisruptionbudget kvd --output 'jsonpath={.spec.unhealthyPodEvictionPolicy}')

reported=
while :; do
  status=$(kubectl "$@" get statefulset kvd --output 'jsonpath={.metadata.namespace},{.spec.replicas},{.metadata.generation},{.status.observedGeneration},{.status.updateRevision},{.status.updatedReplicas},{.status.readyReplicas}')
  IFS=, read -r namespace replicas generation observed revision updated ready <<END
$status
END
  # Until the controller has seen the latest change, the status describes the previous template.
  if [ "$observed" = "$generation" ]; then
    progress="${updated:-0} of $replicas pods are up to date, and ${ready:-0} are ready"
    [ "$progress" = "$reported" ] || echo "$progress"
    reported=$progress
    if [ "$updated" = "$replicas" ] && [ "$ready" = "$replicas" ]; then exit 0; fi

    outdated=$(kubectl "$@" get pods --selector "app=kvd,controller-revision-hash!=$revision" --output 'jsonpath={.items[*].metadata.name}')
    refused=
    for pod in $outdated; do
      eviction='{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"'$pod'"}}'
      if response=$(echo "$eviction" | kubectl "$@" create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" --filename - 2>&1); then
        refused=
        break
      fi
      case $response in
        # The budget does not allow it yet.
        *TooManyRequests*) refused=yes ;;
        # The pod has just gone.
        *NotFound*) ;;
        *)
          echo "cannot evict $pod: $response" >&2
          exit 1
          ;;
      esac
    done
    if [ -n "$refused" ] && [ "$policy" != AlwaysAllow ] && [ $((replicas - ${ready:-0})) -gt 1 ]; then
      echo 'several pods are not ready, and the PodDisruptionBudget allows no eviction: set its unhealthyPodEvictionPolicy' \
        'to AlwaysAllow, or delete those pods with kubectl delete pod, and run this script again' >&2
      exit 1
    fi
  fi
  sleep 1
done
