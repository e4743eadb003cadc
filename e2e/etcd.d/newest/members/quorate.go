//go:build quorate

// This file joins etcd's test framework, and makes each member of a test cluster a process of QUORATE_AGENT. `run` renames
// the methods that it replaces. The framework's own listeners and bridges stay, and forward to the agent.

package integration

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/storage"
)

const (
	adminToken = "0123456789abcdef0123456789abcdef"
	// How long a member may take to start, to join or to find a leader.
	patience = 30 * time.Second
)

// agent is the process behind one member.
type agent struct {
	// Each agent has a loopback address of its own, so all use the same ports.
	host    string
	id      uint64
	process *exec.Cmd
	stopped chan struct{}
	clients *relay
	peers   *relay
	// The agents that cannot reach this one.
	cutOff sync.Map
}

var agents sync.Map

func (m *Member) agent() *agent {
	pid := os.Getpid()
	host := fmt.Sprintf("127.%d.%d.%d", 1+pid/256%250, pid%256, 1+m.UniqNumber%250)
	found, _ := agents.LoadOrStore(m, &agent{host: host})
	return found.(*agent)
}

func (a *agent) address(port int) string { return fmt.Sprintf("%s:%d", a.host, port) }

// Launch starts the members, and forms a group of them.
func (c *Cluster) Launch(t testutil.TB) {
	must := func(err error) {
		if err != nil {
			c.Terminate(t)
			t.Fatal(err)
		}
	}
	for _, m := range c.Members {
		must(m.Launch())
	}
	type identity struct {
		GroupID string `json:"groupId"`
		NodeID  uint64 `json:"nodeId"`
	}
	var leader *agent
	for _, m := range c.Members {
		a, joined := m.agent(), identity{}
		if leader == nil {
			leader = a
			must(a.admin("initialize", map[string]any{"groupId": "7c9e6679-7425-40de-944b-e07fc1f90ae7"}, &joined))
		} else {
			learner := map[string]any{"name": m.Name, "peerAddress": a.address(7402), "adminAddress": a.address(9401)}
			must(leader.admin("add-learner", learner, &joined))
			must(a.admin("join", joined, nil))
			must(leader.admin("promote", map[string]any{"nodeId": joined.NodeID}, nil))
		}
		a.id = joined.NodeID
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c.waitMembersForLeader(ctx, nil, c.Members)
	must(ctx.Err())
	// A new member refuses clients until it has the group's first configuration, and many tests take the quorum away at once.
	for _, m := range c.Members {
		must(eventually(func() error {
			_, err := get("http://" + m.agent().address(9401) + "/readyz")
			return err
		}))
	}
}

// admin changes the membership. Members refuse that until they are ready for it, so it retries.
func (a *agent) admin(step string, body, result any) error {
	sent, _ := json.Marshal(body)
	return eventually(func() error {
		request, _ := http.NewRequest(http.MethodPost, "http://"+a.address(9401)+"/v1/membership/"+step, bytes.NewReader(sent))
		request.Header.Set("Authorization", "Bearer "+adminToken)
		request.Header.Set("Content-Type", "application/json")
		received, err := fetch(request)
		if err != nil || result == nil {
			return err
		}
		return json.Unmarshal(received, result)
	})
}

func fetch(request *http.Request) ([]byte, error) {
	client := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode/100 != 2 {
		err = fmt.Errorf("%s: %s: %s", request.URL, response.Status, body)
	}
	return body, err
}

func get(url string) ([]byte, error) {
	request, _ := http.NewRequest(http.MethodGet, url, nil)
	return fetch(request)
}

func eventually(try func() error) error {
	for end := time.Now().Add(patience); ; time.Sleep(10 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// config translates the flags that a test has chosen.
func (m *Member) config() map[string]any {
	a := m.agent()
	service := map[string]any{
		"kind": "kv", "access": "open", "listen": a.address(2390), "memberListen": a.address(2391),
		"valueBytesMax": min(m.MaxRequestBytes, 10<<20), "transactionOpsMax": m.MaxTxnOps,
		"historySeconds": 0, "storageBytesMax": storage.DefaultQuotaBytes,
		// etcd adds jitter to its default of 600 s, which a restarted member would take for an edit of its file.
		"progressNotifySeconds": min(600, int(v3rpc.GetProgressReportInterval().Seconds())),
	}
	if m.QuotaBackendBytes > 0 {
		service["storageBytesMax"] = m.QuotaBackendBytes
	}
	if m.WatchProgressNotifyInterval > 0 {
		service["progressNotifySeconds"] = max(1, int(m.WatchProgressNotifyInterval.Seconds()))
	}
	if tls := m.ClientTLSInfo; tls != nil {
		service["tls"] = map[string]any{"certFile": tls.CertFile, "keyFile": tls.KeyFile}
		service["clientCaFile"] = tls.TrustedCAFile
	}
	return map[string]any{
		"name": m.Name, "dataDir": filepath.Join(m.DataDir, "data"), "tokenFile": filepath.Join(m.DataDir, "token"),
		"peer":     map[string]any{"listen": a.address(7401), "advertise": a.address(7402)},
		"admin":    map[string]any{"listen": a.address(9401), "advertise": a.address(9401)},
		"logLevel": "warn", "exitWithStdin": true, "service": service,
	}
}

// Launch starts the member's process, or starts it again.
func (m *Member) Launch() error {
	a, file := m.agent(), filepath.Join(m.DataDir, "config.json")
	// Tests read their timeouts from this configuration.
	m.Server = &etcdserver.EtcdServer{Cfg: m.ServerConfig}
	config, _ := json.Marshal(m.config())
	for name, content := range map[string][]byte{file: config, filepath.Join(m.DataDir, "token"): []byte(adminToken)} {
		if err := os.WriteFile(name, content, 0o600); err != nil {
			return err
		}
	}
	peers, err := net.Listen("tcp", a.address(7402))
	if err != nil {
		return err
	}
	a.peers = startRelay(peers, a.address(7401), a.isCutOff)
	a.process, a.stopped = exec.Command(os.Getenv("QUORATE_AGENT"), "run", "--config", file), make(chan struct{})
	a.process.Stderr = os.Stderr
	// The agent ends when this pipe closes, also if the test crashes.
	if _, err = a.process.StdinPipe(); err == nil {
		err = a.process.Start()
	}
	if err != nil {
		return err
	}
	err = eventually(func() error {
		connection, err := net.Dial("tcp", a.address(2391))
		if err == nil {
			connection.Close()
		}
		return err
	})
	a.clients = startRelay(m.GRPCListener, a.address(2391), func(net.Conn) bool { return false })
	if err == nil && m.Client == nil {
		m.Client, err = NewClientV3(m)
	}
	return err
}

// Close kills the member's process. etcd's framework does not transfer leadership either.
func (m *Member) Close() {
	a := m.agent()
	if m.GRPCBridge != nil {
		m.GRPCBridge.Close()
		m.GRPCBridge = nil
	}
	for _, listener := range append(m.PeerListeners, m.ClientListeners...) {
		listener.Close()
	}
	if a.process != nil {
		a.clients.stop()
		a.process.Process.Signal(syscall.SIGKILL)
		a.process.Wait()
		a.peers.stop()
		a.process = nil
		close(a.stopped)
	}
	m.Closed = true
}

// ID returns the member's node ID.
func (m *Member) ID() types.ID { return types.ID(m.agent().id) }

// StopNotify returns a channel that is closed when the member stops.
func (m *Member) StopNotify() <-chan struct{} { return m.agent().stopped }

// ReadyNotify returns a closed channel, because Launch has waited for the client port.
func (m *Member) ReadyNotify() <-chan struct{} {
	ready := make(chan struct{})
	close(ready)
	return ready
}

// Metric returns the value of the first series with this name and these labels.
func (m *Member) Metric(name string, labels ...string) (string, error) {
	text, err := get("http://" + m.agent().address(2391) + "/metrics")
series:
	for line := range strings.Lines(string(text)) {
		for _, label := range labels {
			if !strings.Contains(line, label) {
				continue series
			}
		}
		if strings.HasPrefix(line, name) {
			return strings.Fields(line)[1], nil
		}
	}
	return "", err
}

// leader returns the node ID of the member's leader, or 0.
func (m *Member) leader() uint64 {
	var status struct{ LeaderID uint64 }
	text, _ := get("http://" + m.agent().address(9401) + "/v1/status")
	json.Unmarshal(text, &status)
	return status.LeaderID
}

// WaitOK waits until the member has a leader.
func (m *Member) WaitOK(t testutil.TB) {
	m.WaitStarted(t)
	for m.leader() == 0 {
		time.Sleep(10 * time.Millisecond)
	}
}

func (c *Cluster) waitMembersForLeader(ctx context.Context, _ testing.TB, members []*Member) int {
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		leaders := map[uint64]bool{}
		for _, m := range members {
			if m.agent().process != nil {
				leaders[m.leader()] = true
			}
		}
		for place, m := range members {
			if len(leaders) == 1 && leaders[m.agent().id] && m.agent().process != nil {
				return place
			}
		}
	}
	return -1
}

// InjectPartition cuts the links between this member and the others.
func (m *Member) InjectPartition(_ testutil.TB, others ...*Member) {
	for _, other := range others {
		for _, pair := range [][2]*agent{{m.agent(), other.agent()}, {other.agent(), m.agent()}} {
			pair[0].cutOff.Store(pair[1], true)
			pair[0].peers.drop(pair[0].isCutOff)
		}
	}
}

// RecoverPartition restores the links between this member and the others.
func (m *Member) RecoverPartition(_ testutil.TB, others ...*Member) {
	for _, other := range others {
		m.agent().cutOff.Delete(other.agent())
		other.agent().cutOff.Delete(m.agent())
	}
}

// isCutOff reports whether a connection comes from an agent that must not reach this one.
func (a *agent) isCutOff(connection net.Conn) (found bool) {
	a.cutOff.Range(func(other, _ any) bool {
		process := other.(*agent).process
		found = process != nil && ownsPort(process.Process.Pid, connection.RemoteAddr().(*net.TCPAddr).Port)
		return !found
	})
	return found
}
