//go:build quorate

// Package robustness runs etcd's robustness traffic while members are killed, and gives the history to etcd's validator.
package robustness

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/framework/integration"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

const (
	// How long the group may take to make progress, and the search for a linearization to end.
	patience = 60 * time.Second
	// The writes before and after each kill and restart. Watches start up to 100 revisions from the current one.
	revisionsPerStep = 150
)

func TestEtcdPut(t *testing.T)                { run(t, traffic.EtcdPut) }
func TestEtcdPutDeleteLease(t *testing.T)     { run(t, traffic.EtcdPutDeleteLease) }
func TestKubernetes(t *testing.T)             { run(t, traffic.Kubernetes) }
func TestKubernetesCreateDelete(t *testing.T) { run(t, traffic.KubernetesCreateDelete) }

func run(t *testing.T, kind traffic.Traffic) {
	integration.BeforeTest(t, integration.WithoutGoLeakDetection())
	log := zaptest.NewLogger(t)
	reports := record(t, log, kind)
	detail := report.TrafficDetail{ExpectUniqueRevision: kind.ExpectUniqueRevision()}
	evidence, err := report.NewTestReport(log, filepath.Join(os.TempDir(), t.Name()), nil, &detail)
	require.NoError(t, err)
	evidence.SetClientReports(reports)
	// The validator can panic on a wrong history, so the history is saved first.
	require.NoError(t, evidence.SaveEtcdData())
	check(t, log, reports, kind.ExpectUniqueRevision())
}

// endpoint is the only part of a member's process that the traffic uses.
type endpoint struct {
	e2e.EtcdProcess
	url string
}

func (e endpoint) EndpointsGRPC() []string { return []string{e.url} }

// record returns the requests, responses and watch events of all clients of a new group.
func record(t *testing.T, log *zap.Logger, kind traffic.Traffic) []report.ClientReport {
	group := integration.NewCluster(t, &integration.ClusterConfig{Size: 3})
	defer group.Terminate(t)
	var target e2e.EtcdProcessCluster
	for _, member := range group.Members {
		target.Procs = append(target.Procs, endpoint{url: member.GRPCURL})
	}
	ids, start := identity.NewIDProvider(), time.Now()
	clients, watchers := client.NewSet(ids, start), client.NewSet(ids, start)
	defer clients.Close()
	defer watchers.Close()

	load := traffic.KeyValueHigh
	// `awaitWrites` requires an amount of traffic instead of a rate, which depends on the machine.
	load.MinimalQPS = 0
	profile := traffic.Profile{KeyValue: &load, Watch: &traffic.WatchDefault, Compaction: &traffic.CompactionDefault}
	faults, lastRevision, watched := make(chan report.FailpointInjection, 1), make(chan int64, 1), make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(t.Context(), client.CollectClusterWatchEventsParam{
			Lg: log, Endpoints: target.EndpointsGRPC(), MaxRevisionChan: lastRevision, ClientSet: watchers,
		})
	}()
	go func() {
		defer close(faults)
		killMembers(t, group)
		faults <- report.FailpointInjection{End: time.Since(start)}
	}()
	reports := traffic.SimulateTraffic(t.Context(), t, log, &target, profile, kind, faults, clients)
	lastRevision <- report.OperationsMaxRevision(reports)
	select {
	case err := <-watched:
		assert.NoError(t, err)
	case <-time.After(patience):
		t.Fatal("a member's watch did not reach the last revision")
	}
	return slices.Concat(reports, watchers.Reports())
}

// killMembers kills and restarts a follower, and then the leader. More kills in one history would leave more writes
// with an unknown outcome, and the validator's time grows exponentially with those.
func killMembers(t *testing.T, group *integration.Cluster) {
	awaitWrites(t, group.Members[0])
	for _, afterLeader := range []int{1, 0} {
		place := group.WaitLeader(t) + afterLeader
		victim, survivor := group.Members[place%3], group.Members[(place+1)%3]
		victim.Stop(t)
		awaitWrites(t, survivor)
		require.NoError(t, victim.Restart(t))
		awaitWrites(t, victim)
	}
}

// awaitWrites waits until the member's revision has grown by revisionsPerStep.
func awaitWrites(t *testing.T, member *integration.Member) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var first int64
	require.Eventually(t, func() bool {
		response, err := member.Client.Get(ctx, "progress")
		if err == nil && first == 0 {
			first = response.Header.Revision
		}
		return err == nil && response.Header.Revision >= first+revisionsPerStep
	}, patience, 20*time.Millisecond, "%s makes no progress", member.Name)
}
