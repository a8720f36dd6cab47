package released

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestOutputKeepsKeysAndValues runs the commands of output/commands.tsv on the stored swarm. All keys must
// be there. If the release printed the same for that swarm, the values must be equal too, except those in
// state/varies.tsv.
func TestOutputKeepsKeysAndValues(t *testing.T) {
	eachRelease(t, func(r release) {
		m := r.replayAsRecorded()
		s := r.serve(m)
		s.useContext(r)
		varies := r.varying()
		// The list of backups runs a job, so it needs the floor. It comes last, because the other commands show the stored level.
		rows, runsJob := r.table(3, "output", "commands.tsv"), func(row []string) bool { return strings.HasPrefix(row[1], "volume backup ls") }
		if i := slices.IndexFunc(rows, runsJob); i >= 0 {
			rows = slices.Concat(rows[:i], rows[i+1:], rows[i:i+1])
		}
		for _, row := range rows {
			if runsJob(row) {
				r.must(m.log.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Floor}}}))
			}
			file, command, same := row[0], row[1], row[2] == "state"
			command = strings.NewReplacer("/tmp/", r.path("stack")+"/", "--since 1h", "--since 100000h").Replace(command)
			out := s.ctl(command)
			if filepath.Ext(file) == ".txt" {
				if strings.TrimSpace(out) == "" {
					r.Errorf("ctl %s prints nothing", command)
				}
				continue
			}
			was, now := r.corrected(file), []byte(out)
			for _, fault := range missingKeys(shapeOf(parseJSON(r.T, was)), shapeOf(parseJSON(r.T, now)), varies[file]) {
				r.Errorf("ctl %s: %s", command, fault)
			}
			if same {
				for _, fault := range varies[file].differences(parseJSON(r.T, was), withoutNewMethods(s.uncountNewMethods(r, withoutNewRoles(parseJSON(r.T, now), was)), was), "") {
					r.Errorf("ctl %s: %s", command, fault)
				}
			}
		}
	})
}

// replayAsRecorded is replayAll with the nodes as they were when the release printed its output. The log continues until the hosts were
// stopped, and so can end with silent nodes, whose tasks do not count as running.
func (r release) replayAsRecorded() *manager {
	m := r.replayAll()
	for n := range m.store.Snapshot().Nodes() {
		if status := proto.CloneOf(n.GetStatus()); status.GetState() == modelv1.NodeState_NODE_STATE_UNKNOWN {
			status.State, status.LostSince = modelv1.NodeState_NODE_STATE_READY, 0
			r.must(m.log.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: n.GetId(), Status: status}}}))
		}
	}
	return m
}

// corrected returns a file of the released output, with the right results from testdata/corrected-results.tsv.
func (r release) corrected(file string) []byte {
	output := r.read("output", file)
	for _, row := range (release{r.T, "testdata"}).table(5, "corrected-results.tsv") {
		if row[0] == filepath.Base(r.dir) && row[1] == file {
			output = bytes.Replace(output, []byte(row[2]), []byte(row[3]), 1)
		}
	}
	return output
}

// withoutNewRoles removes the rows of "role ls" for roles that the released output does not name.
func withoutNewRoles(values []any, released []byte) []any {
	return slices.DeleteFunc(values, func(v any) bool {
		row, _ := v.(map[string]any)
		_, isRow := row["Deeds"].(float64)
		return isRow && !bytes.Contains(released, fmt.Appendf(nil, "%q", row["Name"]))
	})
}

// withoutNewMethods removes from roles the methods that the released output does not name in any role. So a role can get a
// method that did not exist, but can neither get nor lose one that did.
func withoutNewMethods(values []any, released []byte) []any {
	for _, v := range values {
		role, _ := v.(map[string]any)
		if deeds, isRole := role["Deeds"].([]any); isRole {
			role["Deeds"] = slices.DeleteFunc(deeds, func(deed any) bool {
				return !bytes.Contains(released, fmt.Appendf(nil, "%q", deed.(map[string]any)["Method"]))
			})
		}
	}
	return values
}

// uncountNewMethods is withoutNewMethods for the rows of "role ls", which have only the number of methods.
func (s *swarm) uncountNewMethods(r release, values []any) []any {
	methods := func(roles []any) int { return len(roles[0].(map[string]any)["Deeds"].([]any)) }
	for _, v := range values {
		row, _ := v.(map[string]any)
		if count, isRow := row["Deeds"].(float64); isRow {
			role := parseJSON(r.T, []byte(s.ctl(fmt.Sprint("role inspect ", row["Name"]))))
			if int(count) == methods(role) {
				row["Deeds"] = float64(methods(withoutNewMethods(role, r.read("output", "role-inspect.json"))))
			}
		}
	}
	return values
}

// useContext imports the released context of a user.
func (s *swarm) useContext(r release) {
	if r.has("state", "alice.json") {
		s.ctl("context create --from " + r.path("state", "alice.json") + " alice")
	}
}

// varying returns the paths of state/varies.tsv by file.
func (r release) varying() map[string]paths {
	out := map[string]paths{}
	for _, row := range r.table(2, "state", "varies.tsv") {
		if out[row[0]] == nil {
			out[row[0]] = paths{}
		}
		path := row[1]
		if strings.HasPrefix(path, ".") {
			path = "[]" + path // parseJSON returns a list
		}
		out[row[0]][path] = true
	}
	return out
}
