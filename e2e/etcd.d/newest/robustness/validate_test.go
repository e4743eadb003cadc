//go:build quorate

package robustness

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
	"go.uber.org/zap"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

func check(t *testing.T, log *zap.Logger, reports []report.ClientReport, uniqueRevisions bool) {
	persisted, lost := linearize(t, reports)
	// The validator would try each lost write at each later point. Without them, it accepts no more histories, and is faster.
	for place, client := range reports {
		reports[place].KeyValue = slices.DeleteFunc(client.KeyValue, func(operation porcupine.Operation) bool {
			return lost[call{operation.ClientId, operation.Call}]
		})
	}
	config := validate.Config{ExpectRevisionUnique: uniqueRevisions}
	result := validate.ValidateAndReturnVisualize(log, config, reports, persisted, patience)
	require.NoError(t, result.Error())
	// `Error` accepts a validation that was skipped.
	for _, part := range []validate.Result{result.Assumptions, result.Linearization.Result, result.Watch, result.Serializable} {
		require.Equal(t, validate.Success, part.Status, "a validation was skipped")
	}
}

// call identifies an operation.
type call struct {
	client int
	time   int64
}

// linearize stands in for etcd's WAL. It returns the writes that took effect, in order, and the failed writes that did not.
func linearize(t *testing.T, reports []report.ClientReport) ([]model.EtcdRequest, map[call]bool) {
	var history []porcupine.Operation
	var writes, failedCompactions []model.EtcdRequest
	for _, client := range reports {
		for _, operation := range client.KeyValue {
			request, failed := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse).Error != ""
			switch {
			case request.Type == model.Compact:
				if failed {
					failedCompactions = append(failedCompactions, request)
				}
			case !failed:
				history = append(history, operation)
			case !request.IsRead():
				operation.Return = math.MaxInt64
				history = append(history, operation)
			}
		}
	}
	store := storeModel(model.ModelKeys(history), reports)
	verdict, found := porcupine.CheckOperationsVerbose(store, history, patience)
	require.Equal(t, porcupine.Ok, verdict, "found no linearization that agrees with the watches")
	state, lost := store.Init(), map[call]bool{}
	for _, operation := range found.PartialLinearizationsOperations()[0][0] {
		_, next := store.Step(state, operation.Input, operation.Output)
		if !store.Equal(state, next) {
			writes = append(writes, operation.Input.(model.EtcdRequest))
		} else if operation.Output.(model.MaybeEtcdResponse).Error != "" {
			lost[call{operation.ClientId, operation.Call}] = true
		}
		state = next
	}
	// No event shows whether a failed compaction took effect. If it is listed last, the validator tries both cases.
	return append(writes, failedCompactions...), lost
}

// storeModel extends etcd's deterministic model to failed writes. Such a write either creates a revision, or is lost and
// ordered after the last revision. Responses alone cannot tell which one created a revision, so watch events decide.
func storeModel(keys []string, reports []report.ClientReport) porcupine.Model {
	store, watched, last := model.DeterministicModel(keys), watchedChanges(reports), report.OperationsMaxRevision(reports)
	store.Step = func(current, request, output any) (bool, any) {
		state, response := current.(model.EtcdState), output.(model.MaybeEtcdResponse)
		next, expected := state.Step(request.(model.EtcdRequest))
		if response.Error == "" {
			return model.Match(expected, response), next
		}
		if state.Revision == last {
			return true, state
		}
		events := watched[next.Revision]
		return next.Revision > state.Revision && (events == nil || maps.Equal(events, difference(state, next))), next
	}
	return store
}

// changes holds the new value of each key that one revision changed. The value of a deleted key is empty.
type changes map[string]model.ValueOrHash

func difference(before, after model.EtcdState) changes {
	changed := changes{}
	for place, value := range after.KeyValues {
		if value == nil && before.KeyValues[place] != nil {
			changed[after.Keys[place]] = model.ValueOrHash{}
		} else if value != nil && value.ModRevision == after.Revision {
			changed[after.Keys[place]] = value.Value
		}
	}
	return changed
}

func watchedChanges(reports []report.ClientReport) map[int64]changes {
	revisions := map[int64]changes{}
	for _, client := range reports {
		for _, watch := range client.Watch {
			for _, response := range watch.Responses {
				for _, event := range response.Events {
					if revisions[event.Revision] == nil {
						revisions[event.Revision] = changes{}
					}
					revisions[event.Revision][event.Key] = event.Value
				}
			}
		}
	}
	return revisions
}
