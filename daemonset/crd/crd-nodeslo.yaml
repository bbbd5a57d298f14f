# NodeSLO for clusters without Koordinator. Koordinator's CRD has the same name, group and version, so install this one
# with `kubectl create`, which leaves an existing CRD alone. Fields that netqos reads are typed; all others are preserved.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodeslos.slo.koordinator.sh
  labels:
    app.kubernetes.io/name: netqos
    app.kubernetes.io/part-of: netqos
    app.kubernetes.io/component: crd
spec:
  group: slo.koordinator.sh
  scope: Cluster
  names:
    plural: nodeslos
    singular: nodeslo
    kind: NodeSLO
    listKind: NodeSLOList
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Total
          type: string
          jsonPath: .spec.systemStrategy.totalNetworkBandwidth
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
      schema:
        openAPIV3Schema:
          description: Network QoS policy for the node with the same name.
          type: object
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              x-kubernetes-preserve-unknown-fields: true
              properties:
                resourceQOSStrategy:
                  description: Koordinator's format. An integer is a percentage of the link capacity; a string is a quantity in bits per second.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    policies:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        netQOSPolicy:
                          description: The backend, tc or terway-qos.
                          type: string
                    systemClass: &class
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        networkQOS:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            enable:
                              type: boolean
                            ingressRequest: &amount
                              x-kubernetes-int-or-string: true
                            ingressLimit: *amount
                            egressRequest: *amount
                            egressLimit: *amount
                    lsrClass: *class
                    lsClass: *class
                    beClass: *class
                systemStrategy:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    totalNetworkBandwidth:
                      description: The node's link capacity in each direction, as a quantity in bits per second.
                      x-kubernetes-int-or-string: true
                networkQOSStrategy:
                  description: The design proposal's format. An integer is in Mbit/s; a string is a quantity in bits per second.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    enable:
                      type: boolean
                    nodeBandwidthLimit:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        hw:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            tx: *amount
                            rx: *amount
                        l0: &level
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            tx: *amount
                            rx: *amount
                            txMin: *amount
                            rxMin: *amount
                        l1: *level
                        l2: *level
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
