package store

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/manager/audit"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Apply records a secret for a node in the entry that permits a manager to send it, so the record is never late
// (decision 123). A node lists only stored versions, so the limit of secrets also bounds its list.

const secretKind = modelv1.FileKind_FILE_KIND_SECRET

// recordsSecrets reports whether nodes have a record of their secrets, and the trail names them.
var recordsSecrets = since(featurelevel.Seventh)

// setNodeSecrets replaces the record of the secrets of a node. The node keeps its version and no watch wakes, because no plan
// depends on the record. The copy is shallow, because this runs when tasks are placed.
func (s *state) setNodeSecrets(old *modelv1.Node, secrets *modelv1.NodeSecrets) {
	n := &modelv1.Node{}
	fields := n.ProtoReflect()
	old.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		fields.Set(f, v)
		return true
	})
	fields.SetUnknown(old.ProtoReflect().GetUnknown())
	n.Secrets = secrets
	put(s, &s.nodes, n, Change{})
}

// withVersions returns a copy of r with other versions, which it sorts.
func withVersions(r *modelv1.NodeSecrets, versions [][]byte) *modelv1.NodeSecrets {
	slices.SortFunc(versions, bytes.Compare)
	return &modelv1.NodeSecrets{Versions: slices.CompactFunc(versions, bytes.Equal), Since: r.GetSince(), WasManager: r.GetWasManager()}
}

func hasReceived(n *modelv1.Node, version []byte) bool {
	_, found := slices.BinarySearchFunc(n.GetSecrets().GetVersions(), version, bytes.Compare)
	return found
}

// recordSecrets adds versions to the record of a node. It writes nothing if the record has them all.
func (s *state) recordSecrets(node []byte, versions [][]byte) {
	if len(versions) == 0 || !recordsSecrets(s.cluster) {
		return
	}
	n := s.node(node)
	var added [][]byte
	for _, x := range versions {
		if !hasReceived(n, x) && s.file(x) != nil {
			added = append(added, x)
		}
	}
	if n != nil && len(added) > 0 {
		s.setNodeSecrets(n, withVersions(n.GetSecrets(), slices.Concat(n.GetSecrets().GetVersions(), added)))
	}
}

// secretsOfTask returns the versions that the node of a task gets for it. A CSI controller gets those of all volumes of its driver.
func (s *state) secretsOfTask(t *Task) (versions [][]byte) {
	template := (&Snapshot{state: s}).Revision(t.Service, t.Revision).GetTemplate()
	for _, r := range template.GetSecrets() {
		versions = append(versions, r.GetFile())
	}
	if driver := template.GetContainer().GetCsiController(); driver != "" {
		for v := range s.clusterVolumes.all() {
			if v.GetSpec().GetDriver() == driver {
				versions = append(versions, secretsOfVolume(v)...)
			}
		}
	}
	return versions
}

func secretsOfVolume(v *modelv1.ClusterVolume) (versions [][]byte) {
	for _, r := range v.GetSpec().GetSecrets() {
		versions = append(versions, r.GetSecret())
	}
	return versions
}

// assignedSecrets returns the versions that the stored tasks and attachments of a node need.
func (s *state) assignedSecrets(node id.ID) (versions [][]byte) {
	snap := Snapshot{state: s}
	for t := range snap.TasksByNode(node) {
		versions = append(versions, s.secretsOfTask(t)...)
	}
	for v := range snap.ClusterVolumesByNode(node) {
		versions = append(versions, secretsOfVolume(v)...)
	}
	return versions
}

// recordVolumeSecrets records the secrets of a cluster volume for the nodes of its attachments and of its driver's controllers.
func (s *state) recordVolumeSecrets(old, v *modelv1.ClusterVolume) {
	versions := secretsOfVolume(v)
	for _, a := range v.GetAttachments() {
		s.recordSecrets(a.GetNode(), versions)
	}
	if slices.EqualFunc(versions, secretsOfVolume(old), bytes.Equal) {
		return
	}
	for r := range s.revisions.all() {
		if r.GetTemplate().GetContainer().GetCsiController() != v.GetSpec().GetDriver() {
			continue
		}
		for t := range (&Snapshot{state: s}).TasksByService(id.Of(r.GetService())) {
			if t.Revision == r.GetNumber() && !t.Terminal() {
				s.recordSecrets(t.Node[:], versions)
			}
		}
	}
}

// recordFormerManager records all secrets for the node of a member that leaves the raft group. A witness cannot read the log.
func (s *state) recordFormerManager(m *modelv1.Member) {
	n := s.node(m.GetNode())
	if n == nil || IsWitness(m) || !recordsSecrets(s.cluster) {
		return
	}
	var versions [][]byte
	for f := range s.secrets() {
		versions = append(versions, f.GetId())
	}
	r := withVersions(n.GetSecrets(), versions)
	r.WasManager = true
	s.setNodeSecrets(n, r)
}

// beginSecretRecords starts the record of each node if the cluster has just reached the feature level for that.
func (s *state) beginSecretRecords(old *modelv1.Cluster) {
	if old == nil || recordsSecrets(old) || !recordsSecrets(s.cluster) {
		return
	}
	for _, n := range slices.Collect(s.nodes.all()) {
		s.setNodeSecrets(n, &modelv1.NodeSecrets{Since: s.index})
		s.recordSecrets(n.GetId(), s.assignedSecrets(id.Of(n.GetId())))
	}
}

// forgetSecret removes a deleted version from the records. A stored version with the same data takes its place, because a
// rotation to the same data protects nothing.
func (s *state) forgetSecret(deleted *modelv1.File) {
	if deleted.GetKind() != secretKind || !recordsSecrets(s.cluster) {
		return
	}
	var holders []*modelv1.Node
	for n := range s.nodes.all() {
		if hasReceived(n, deleted.GetId()) {
			holders = append(holders, n)
		}
	}
	if len(holders) == 0 {
		return
	}
	var sameData [][]byte
	for f := range s.secrets() {
		if bytes.Equal(f.GetData(), deleted.GetData()) {
			sameData = [][]byte{f.GetId()}
			break
		}
	}
	for _, n := range holders {
		versions := slices.DeleteFunc(slices.Concat(n.GetSecrets().GetVersions(), sameData), func(x []byte) bool { return bytes.Equal(x, deleted.GetId()) })
		s.setNodeSecrets(n, withVersions(n.GetSecrets(), versions))
	}
}

func (s *state) secrets() iter.Seq[*modelv1.File] { return (&Snapshot{state: s}).Files(secretKind) }

// Exposure returns the stored versions of secrets whose data a node has received, or may have received. n can be the last
// record of a node that has just been removed.
func (s *Snapshot) Exposure(n *modelv1.Node) *modelv1.NodeExposure {
	st, x := s.state, id.Of(n.GetId())
	member := s.MemberByNode(x)
	isManager := member != nil && !IsWitness(member)
	// Nothing records what the node received up to this index.
	unknownUntil := n.GetSecrets().GetSince()
	if began := st.cluster.GetHistoryIndex(); n.GetMeta().GetCreatedIndex() < began {
		unknownUntil = max(unknownUntil, began)
	}
	if !recordsSecrets(st.cluster) {
		unknownUntil = st.index
	}
	dataBySize := map[int][][]byte{}
	received := withVersions(nil, slices.Concat(n.GetSecrets().GetVersions(), st.assignedSecrets(x)))
	for _, version := range received.GetVersions() {
		if f := st.file(version); f != nil {
			dataBySize[len(f.GetData())] = append(dataBySize[len(f.GetData())], f.GetData())
		}
	}
	out := &modelv1.NodeExposure{Incomplete: unknownUntil > 0 && !isManager, WasManager: isManager || n.GetSecrets().GetWasManager()}
	for f := range st.secrets() {
		hasData := isManager || slices.ContainsFunc(dataBySize[len(f.GetData())], func(data []byte) bool { return bytes.Equal(data, f.GetData()) })
		if hasData || f.GetMeta().GetCreatedIndex() <= unknownUntil {
			out.Secrets = append(out.Secrets, &modelv1.ExposedSecret{Name: f.GetSpec().GetName(), Number: max(1, f.GetNumber()), Previous: f.GetRemoving(), Uncertain: !hasData})
		}
	}
	slices.SortStableFunc(out.GetSecrets(), func(a, b *modelv1.ExposedSecret) int {
		return cmp.Or(natural.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetNumber(), b.GetNumber()))
	})
	return out
}

// maxSecretsPerRecord limits the secrets that one audit record names. Further records name the others.
const maxSecretsPerRecord = 32

// withExposedSecrets returns r with the secrets of the nodes that it has removed, and further records of the same action for the
// secrets that do not fit. before is the state before the entry.
func (s *state) withExposedSecrets(before *state, r audit.Record, changes []Change) []audit.Record {
	records, hasRoom := []audit.Record{r}, true
	for _, c := range changes {
		if c.Kind != KindNode || !c.Deleted || !recordsSecrets(s.cluster) || before.node(c.Key) == nil {
			continue
		}
		name, _ := kinds[KindNode].describe(before, s, c.Key)
		object := audit.Object{Kind: kinds[KindNode].name, ID: idText(c.Key), Name: name, Became: "removed, further secrets"}
		at := slices.IndexFunc(r.Objects, func(o audit.Object) bool { return o.Kind == object.Kind && o.ID == object.ID })
		for part := range slices.Chunk((&Snapshot{state: s}).Exposure(before.node(c.Key)).GetSecrets(), maxSecretsPerRecord) {
			if hasRoom && at >= 0 {
				records[0].Objects[at].Changes, hasRoom = auditedSecrets(part), false
				continue
			}
			further := r
			object.Changes = auditedSecrets(part)
			further.Objects, further.More = []audit.Object{object}, 0
			records = append(records, further)
		}
	}
	return records
}

func auditedSecrets(secrets []*modelv1.ExposedSecret) (out []audit.Change) {
	for _, x := range secrets {
		c := audit.Change{Change: "exposed", Kind: "secret", Value: fmt.Sprintf("%s, version %d", x.GetName(), x.GetNumber())}
		if x.GetUncertain() {
			c.Change = "possibly exposed"
		}
		if x.GetPrevious() {
			c.Kind = "previous secret"
		}
		out = append(out, c)
	}
	return out
}
