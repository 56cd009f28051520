apiVersion: v2
name: holdfast
description: The Holdfast secrets manager, with its agent injector, controller and CSI provider.
type: application
version: 0.5.0-dev
appVersion: 0.5.0-dev
# The webhook's matchConditions are enabled by default from this version on.
kubeVersion: ">=1.28.0-0"
