// Package testserver replaces the package of the same name in the API server's storage tests, which runs an etcd inside
// the test. This one starts the store that the shell command START_STORE names: empty, and one for each test. The command
// prints the store's endpoint as its first line, and ends the store when its standard input ends.
package testserver

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

// NewTestConfig returns what some tests change before they start a store. They only ask for progress notices every
// second, which the store must send to all of them.
func NewTestConfig(testing.TB) *embed.Config {
	return embed.NewConfig()
}

// RunEtcd starts a store that ends with the test, and returns a client of it.
func RunEtcd(t testing.TB, _ *embed.Config) *kubernetes.Client {
	t.Helper()
	client, err := kubernetes.New(clientv3.Config{
		Endpoints:   []string{startStore(t)},
		DialTimeout: 10 * time.Second,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	// The tests count requests by these.
	lists := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV, client.Kubernetes = storagetesting.NewKVRecorder(client.KV, lists), lists
	return client
}

func startStore(t testing.TB) string {
	t.Helper()
	store := exec.Command("sh", "-c", os.Getenv("START_STORE"))
	store.Stderr = os.Stderr
	stdin, err := store.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := store.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := store.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stdin.Close()
		if err := store.Wait(); err != nil {
			t.Errorf("START_STORE: %v", err)
		}
	})
	endpoint, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		t.Fatalf("START_STORE printed no endpoint: %v", err)
	}
	return strings.TrimSpace(endpoint)
}
