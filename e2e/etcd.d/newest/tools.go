//go:build tools

// Package tools names what `run` builds, so that go.mod and go.sum pin what it needs.
package tools

import (
	_ "go.etcd.io/etcd/tests/v3/integration"
	_ "go.etcd.io/etcd/tests/v3/integration/clientv3"
	_ "go.etcd.io/etcd/tests/v3/integration/clientv3/lease"
	_ "k8s.io/apiserver/pkg/storage/etcd3"
)
