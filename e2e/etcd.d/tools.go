//go:build tools

// Package tools names what `build` and `newest/run` build, so that go.mod and go.sum pin what they need.
package tools

import (
	_ "go.etcd.io/etcd/etcdctl/v3"
	_ "go.etcd.io/etcd/etcdutl/v3"
	_ "go.etcd.io/etcd/server/v3"
	_ "go.etcd.io/etcd/tests/v3/framework/integration"
	_ "go.etcd.io/etcd/tests/v3/integration/clientv3"
	_ "go.etcd.io/etcd/tests/v3/integration/clientv3/lease"
	_ "go.etcd.io/etcd/v3/tools/benchmark"
	_ "k8s.io/apiserver/pkg/storage/etcd3"
)
