package store

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A kind describes the objects of one kind to the code that treats all kinds alike:
// expected versions, messages, the audit trail and snapshots. Tables and operations are
// typed fields and functions instead, because apply uses them for every entry.
type kind struct {
	// name is the kind in messages, audit records and claims (see InUse). The state
	// contains it, so it must never change.
	name string
	// keyText formats a key as readable text, "" if it is malformed. Nil means that the key
	// is an id.
	keyText func(key []byte) string
	// version returns the version that an Expect of the object compares, 0 if the object
	// does not exist.
	version func(s *state, key []byte) uint64
	// describe returns the name of a changed object and the change for the audit trail. Nil
	// means that the trail does not name objects of this kind.
	describe func(old, now *state, key []byte) (name string, w changeText)
	// encode writes all objects to a snapshot.
	encode func(e *encoder, s *state)
}

// known reports whether k is a kind of objects that this version knows.
func known(k logv1.Kind) bool {
	return k >= KindCluster && int(k) < len(kinds) && kinds[k].name != ""
}

// kinds contains the kinds of objects by number; unused numbers have no name. Snapshots contain the
// objects in the same order.
var kinds = [...]kind{
	KindCluster: {
		name:    "cluster",
		version: func(s *state, _ []byte) uint64 { return s.cluster.GetMeta().GetVersion() },
		describe: func(old, now *state, _ []byte) (name string, w changeText) {
			w.cluster(old.cluster, now.cluster)
			return "", w
		},
		encode: func(e *encoder, s *state) {
			if s.cluster != nil {
				e.writeRecord(&logv1.Record{Record: &logv1.Record_Cluster{Cluster: s.cluster}})
			}
		},
	},
	KindNode: {
		name:    "node",
		version: func(s *state, key []byte) uint64 { return s.node(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			a, b := old.node(key), now.node(key)
			w.node(a, b)
			return cmp.Or(b.GetSpec().GetName(), b.GetDescription().GetHostname(), a.GetSpec().GetName(), a.GetDescription().GetHostname()), w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.nodes.all(), func(v *modelv1.Node) *logv1.Record { return &logv1.Record{Record: &logv1.Record_Node{Node: v}} })
		},
	},
	KindMember: {
		name: "member",
		keyText: func(key []byte) string {
			if raftID, ok := ParseMemberKey(key); ok {
				return fmt.Sprintf("%x", raftID)
			}
			return ""
		},
		version: func(s *state, key []byte) uint64 { return s.member(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			w.member(old.member(key), now.member(key))
			return "", w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.members.all(), func(v *modelv1.Member) *logv1.Record { return &logv1.Record{Record: &logv1.Record_Member{Member: v}} })
		},
	},
	KindService: {
		name:    "service",
		version: func(s *state, key []byte) uint64 { return s.service(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			a, b := old.service(key), now.service(key)
			if w.service(a, b); a == nil && b.GetOneOff() != nil {
				w = describeOneOff(b, now.targetTemplate(b).GetContainer())
			}
			if b != nil && a.GetTarget() != b.GetTarget() {
				w.files(old.targetTemplate(a), now.targetTemplate(b))
			}
			return cmp.Or(b.GetSpec().GetName(), a.GetSpec().GetName()), w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.services.all(), func(v *modelv1.Service) *logv1.Record {
				return &logv1.Record{Record: &logv1.Record_Service{Service: v}}
			})
		},
	},
	KindRevision: {
		name: "revision",
		keyText: func(key []byte) string {
			if service, number, ok := parseRevisionKey(key); ok {
				return fmt.Sprintf("%d of service %s", number, id.ID(service).Short())
			}
			return ""
		},
		version: func(s *state, key []byte) uint64 {
			service, number, _ := parseRevisionKey(key)
			r, _ := s.revisions.get(&modelv1.Revision{Service: service, Number: number})
			return r.GetMeta().GetVersion()
		},
		encode: func(e *encoder, s *state) {
			each(e, s.revisions.all(), func(v *modelv1.Revision) *logv1.Record {
				return &logv1.Record{Record: &logv1.Record_Revision{Revision: v}}
			})
		},
	},
	KindTask: {
		name: "task",
		version: func(s *state, key []byte) uint64 {
			if t, ok := s.task(id.Of(key)); ok {
				return t.DecidedIndex
			}
			return 0
		},
		encode: func(e *encoder, s *state) {
			each(e, s.tasks.all(), func(v *Task) *logv1.Record { return &logv1.Record{Record: &logv1.Record_Task{Task: v.Proto()}} })
		},
	},
	KindClaim: {
		name:    "claim",
		keyText: func(key []byte) string { return strings.ReplaceAll(string(key), "\x00", " ") },
		version: func(s *state, key []byte) uint64 {
			kind, name, ok := parseClaimKey(key)
			if !ok {
				return 0
			}
			c, _ := s.claims.get(&modelv1.Claim{Kind: kind, Key: name})
			return c.GetVersion()
		},
		encode: func(e *encoder, s *state) {
			each(e, s.claims.all(), func(v *modelv1.Claim) *logv1.Record { return &logv1.Record{Record: &logv1.Record_Claim{Claim: v}} })
		},
	},
	KindUser: {
		name:    "user",
		version: func(s *state, key []byte) uint64 { return s.user(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			a, b := old.user(key), now.user(key)
			w.user(a, b)
			return cmp.Or(b.GetName(), a.GetName()), w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.users.all(), func(v *modelv1.User) *logv1.Record { return &logv1.Record{Record: &logv1.Record_User{User: v}} })
		},
	},
	KindToken: {
		name:    "token",
		version: func(s *state, key []byte) uint64 { return s.token(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			w.token(old.token(key), now.token(key))
			return "", w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.tokens.all(), func(v *modelv1.JoinToken) *logv1.Record { return &logv1.Record{Record: &logv1.Record_Token{Token: v}} })
		},
	},
	KindNetwork: {
		name:    "network",
		version: func(s *state, key []byte) uint64 { return s.network(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			a, b := old.network(key), now.network(key)
			w.network(a, b)
			return cmp.Or(b.GetSpec().GetName(), a.GetSpec().GetName()), w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.networks.all(), func(v *modelv1.Network) *logv1.Record {
				return &logv1.Record{Record: &logv1.Record_Network{Network: v}}
			})
		},
	},
	KindSecret: fileKind("secret", modelv1.FileKind_FILE_KIND_SECRET),
	KindConfig: fileKind("config", modelv1.FileKind_FILE_KIND_CONFIG),
	KindVolume: {
		name:    "volume",
		version: func(s *state, key []byte) uint64 { return s.volume(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			a, b := old.volume(key), now.volume(key)
			w.volume(a, b, now)
			return cmp.Or(b.GetName(), a.GetName()), w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.volumes.all(), func(v *modelv1.Volume) *logv1.Record { return &logv1.Record{Record: &logv1.Record_Volume{Volume: v}} })
		},
	},
	KindNodeFailure: {
		name:    "node_failure",
		version: func(s *state, key []byte) uint64 { return s.nodeFailure(key).GetMeta().GetVersion() },
		encode: func(e *encoder, s *state) {
			each(e, s.failures.all(), func(v *modelv1.NodeFailure) *logv1.Record {
				return &logv1.Record{Record: &logv1.Record_NodeFailure{NodeFailure: v}}
			})
		},
	},
	KindTeam: {
		name:    "team",
		version: func(s *state, key []byte) uint64 { return s.team(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			a, b := old.team(key).GetSpec(), now.team(key).GetSpec()
			w.team(a, b)
			return cmp.Or(b.GetName(), a.GetName()), w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.teams.all(), func(v *modelv1.Team) *logv1.Record { return &logv1.Record{Record: &logv1.Record_Team{Team: v}} })
		},
	},
	KindIssuer: {
		name:    "issuer",
		version: func(s *state, key []byte) uint64 { return s.issuer(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			a, b := old.issuer(key), now.issuer(key)
			w.issuer(a, b)
			return cmp.Or(b, a).GetSpec().GetName(), w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.issuers.all(), func(v *modelv1.Issuer) *logv1.Record { return &logv1.Record{Record: &logv1.Record_Issuer{Issuer: v}} })
		},
	},
	KindClusterVolume: {
		name:    "cluster_volume",
		version: func(s *state, key []byte) uint64 { return s.clusterVolume(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			w.clusterVolume(old.clusterVolume(key), now.clusterVolume(key), now)
			return cmp.Or(now.clusterVolume(key), old.clusterVolume(key)).GetSpec().GetName(), w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.clusterVolumes.all(), func(v *modelv1.ClusterVolume) *logv1.Record {
				return &logv1.Record{Record: &logv1.Record_ClusterVolume{ClusterVolume: v}}
			})
		},
	},
	KindDeployment: {
		name:    "deployment",
		version: func(s *state, key []byte) uint64 { return s.deployment(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, w changeText) {
			w.deployment(old.deployment(key), now.deployment(key))
			return cmp.Or(now.deployment(key), old.deployment(key)).GetStack(), w
		},
		encode: func(e *encoder, s *state) {
			each(e, s.deployments.all(), func(v *modelv1.Deployment) *logv1.Record {
				return &logv1.Record{Record: &logv1.Record_Deployment{Deployment: v}}
			})
		},
	},
}

// fileKind returns the description of secrets or configs.
func fileKind(name string, k modelv1.FileKind) kind {
	return kind{
		name:    name,
		version: func(s *state, key []byte) uint64 { return s.file(key).GetMeta().GetVersion() },
		describe: func(old, now *state, key []byte) (name string, t changeText) {
			a, b := old.file(key), now.file(key)
			t.file(a, b, now)
			return cmp.Or(b.GetSpec().GetName(), a.GetSpec().GetName()), t
		},
		encode: func(e *encoder, s *state) {
			snap := Snapshot{state: s}
			each(e, snap.Files(k), func(v *modelv1.File) *logv1.Record { return &logv1.Record{Record: &logv1.Record_File{File: v}} })
		},
	}
}

// The functions below look up an object by its key in Expect, Delete and Change. They return
// nil if it does not exist.

func (s *state) node(key []byte) *modelv1.Node {
	n, _ := s.nodes.get(&modelv1.Node{Id: key})
	return n
}

func (s *state) member(key []byte) *modelv1.Member {
	raftID, _ := ParseMemberKey(key) // no member has the id 0
	m, _ := s.members.get(&modelv1.Member{RaftId: raftID})
	return m
}

func (s *state) service(key []byte) *modelv1.Service {
	svc, _ := s.services.get(&modelv1.Service{Id: key})
	return svc
}

func (s *state) user(key []byte) *modelv1.User {
	u, _ := s.users.get(&modelv1.User{Id: key})
	return u
}

func (s *state) token(key []byte) *modelv1.JoinToken {
	t, _ := s.tokens.get(&modelv1.JoinToken{Id: key})
	return t
}

func (s *state) network(key []byte) *modelv1.Network {
	n, _ := s.networks.get(&modelv1.Network{Id: key})
	return n
}

func (s *state) file(key []byte) *modelv1.File {
	f, _ := s.files.get(&modelv1.File{Id: key})
	return f
}
