# Restricts writes to the leaders' EndpointSlices. It rejects a late write from a deposed leader, and a pod that
# publishes another pod, even if every other check has failed.
#
# The operator and administrators (any user who may patch the status of TftpClusters) may publish any pod, for repairs.
# No user may lower the epoch "<term>.<node id>"; to start over, delete the slice.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: quorate-leader-slices
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [discovery.k8s.io]
      apiVersions: [v1]
      operations: [UPDATE]
      resources: [endpointslices]
  matchConditions:
  - name: ours
    expression: oldObject.metadata.?labels['endpointslice.kubernetes.io/managed-by'].orValue('') == 'quorate.dev'
  variables:
  - name: form
    expression: "'^(0|[1-9][0-9]{0,17})[.](0|[1-9][0-9]{0,17})$'"
  - name: oldText
    expression: oldObject.metadata.?annotations['quorate.dev/leader-epoch'].orValue('')
  - name: newText
    expression: object.metadata.?annotations['quorate.dev/leader-epoch'].orValue('')
  # A slice without an epoch, or with a malformed one, has not been published yet.
  - name: old
    expression: "variables.oldText.matches(variables.form) ? variables.oldText.split('.').map(part, int(part)) : [0, 0]"
  - name: new
    expression: "variables.newText.matches(variables.form) ? variables.newText.split('.').map(part, int(part)) : [0, 0]"
  - name: repairs
    expression: authorizer.group('quorate.dev').resource('tftpclusters').subresource('status').namespace(request.namespace).check('patch').allowed()
  - name: pod
    expression: request.userInfo.?extra['authentication.kubernetes.io/pod-name'][0].orValue('')
  - name: ready
    expression: object.endpoints.filter(endpoint, endpoint.?conditions.ready.orValue(true))
  validations:
  - expression: variables.newText.matches(variables.form) || variables.newText == '' && variables.oldText == ''
    message: the annotation quorate.dev/leader-epoch must be '<term>.<node id>'
  # Compare as numbers, because as strings 9 sorts after 10.
  - expression: variables.new[0] > variables.old[0] || variables.new[0] == variables.old[0] && variables.new[1] >= variables.old[1]
    messageExpression: "'the leader epoch may not fall, from ' + variables.oldText + ' to ' + variables.newText"
    message: the leader epoch may not fall
  - expression: variables.repairs || variables.ready.size() == 1
    message: exactly one endpoint must be ready
  - expression: >-
      variables.repairs || variables.pod != ''
      && variables.ready.all(endpoint, endpoint.?targetRef.name.orValue('') == variables.pod)
    message: a pod may only publish itself
  - expression: >-
      variables.repairs || ['endpointslice.kubernetes.io/managed-by', 'kubernetes.io/service-name'].all(label,
      object.metadata.?labels[label].orValue('') == oldObject.metadata.?labels[label].orValue(''))
    message: a pod may not take the slice away from its Service
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: quorate-leader-slices
spec:
  policyName: quorate-leader-slices
  validationActions: [Deny]
