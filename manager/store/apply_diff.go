package store

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/manager/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// changeText are the descriptions of the changes of one object, for the audit trail. They contain
// no secrets, and of text that users wrote only names.
type changeText []string

// addIf adds the formatted text if holds is true.
func (w *changeText) addIf(holds bool, format string, args ...any) {
	switch {
	case holds && len(args) > 0:
		*w = append(*w, fmt.Sprintf(format, args...))
	case holds:
		*w = append(*w, format)
	}
}

// created adds "made" or "removed" and reports whether the object was removed.
func (w *changeText) created(was, is bool) (gone bool) {
	w.addIf(!was && is, "made")
	w.addIf(!is, "removed")
	return !is
}

func (w *changeText) cluster(a, b *modelv1.Cluster) {
	old, spec := a.GetSpec(), b.GetSpec()
	w.created(a != nil, b != nil)
	w.addIf(old.GetAutolock() != spec.GetAutolock(), "autolock %s", onOff(spec.GetAutolock()))
	w.addIf(old.GetNoStandingTokens() != spec.GetNoStandingTokens(), "standing tokens %s", onOff(!spec.GetNoStandingTokens()))
	// Text of level 1 must stay the same, because it is part of the state.
	w.addIf(encrypts(old) != encrypts(spec) && featurelevel.OfCluster(b) > featurelevel.First, "data path encryption %s", onOff(encrypts(spec)))
	w.addIf(clusterspec.DefaultNetwork(old) != clusterspec.DefaultNetwork(spec) && featurelevel.OfCluster(b) > featurelevel.First, "default network %s", clusterspec.DefaultNetwork(spec))
	if a == nil {
		return
	}
	defaults := clusterspec.ContainerDefaults(spec)
	w.addIf(clusterspec.ContainerDefaults(old) != defaults && featurelevel.OfCluster(b) >= featurelevel.Third, "container defaults %d", defaults)
	w.addIf(len(b.GetCondemnation().GetNodes()) > len(a.GetCondemnation().GetNodes()), "managers that may be compromised: %s", compromisedNames(b.GetCondemnation()))
	w.addIf(a.GetCondemnation() != nil && b.GetCondemnation() == nil, "nothing that managers knew which may be compromised counts any more")
	if featurelevel.OfCluster(b) >= featurelevel.Third {
		w.backups(a, b)
	}
	w.standingToken("worker", a.GetWorkerToken(), b.GetWorkerToken())
	w.standingToken("manager", a.GetManagerToken(), b.GetManagerToken())
	w.addIf(a.GetUnlockNumber() != b.GetUnlockNumber() && len(b.GetUnlockKey()) > 0, "unlock key %d", b.GetUnlockNumber())
	w.addIf(!bytes.Equal(a.GetRoot().GetKey(), b.GetRoot().GetKey()), "another root key")
	w.addIf(!sameExternal(a.GetRoot().GetExternal(), b.GetRoot().GetExternal()), "the root signs at %s", signerLocations(b.GetRoot().GetExternal()))
	w.addIf(a.GetDataKey().GetActive() != b.GetDataKey().GetActive(), "data key %d", b.GetDataKey().GetActive())
	// This text is part of the state, so it must stay the same at feature level 1.
	w.addIf(b.GetFeatureLevel() > max(a.GetFeatureLevel(), featurelevel.First), "feature level %d", b.GetFeatureLevel())
}

// backups describes a changed schedule for backups, and the result of an attempt.
func (w *changeText) backups(a, b *modelv1.Cluster) {
	every := clusterspec.BackupInterval(b)
	w.addIf(every != clusterspec.BackupInterval(a) && every != 0, "backups every %v", every)
	w.addIf(every != clusterspec.BackupInterval(a) && every == 0, "no scheduled backups")
	w.addIf(!slices.Equal(a.GetSpec().GetBackup().GetRecipients(), b.GetSpec().GetBackup().GetRecipients()), "other recipients of backups")
	w.addIf(a.GetBackups().GetSavedAt() != b.GetBackups().GetSavedAt(), "backup saved by %s", b.GetBackups().GetSavedBy())
	w.addIf(a.GetBackups().GetFailures() < b.GetBackups().GetFailures(), "backup failed")
}

// encrypts reports whether the packets of networks are encrypted between hosts.
func encrypts(spec *modelv1.ClusterSpec) bool {
	return spec.GetNetworks().GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
}

// compromisedNames returns the names of the nodes in c.
func compromisedNames(c *modelv1.Condemnation) string {
	var names []string
	for _, n := range c.GetNodes() {
		names = append(names, n.GetName())
	}
	return strings.Join(names, " ")
}

// standingToken describes the change of a default join token.
func (w *changeText) standingToken(role string, a, b []byte) {
	w.addIf(!bytes.Equal(a, b) && len(b) > 0, "another %s token", role)
	w.addIf(!bytes.Equal(a, b) && len(b) == 0, "no %s token", role)
}

func sameExternal(a, b []*modelv1.ExternalCA) bool {
	return slices.EqualFunc(a, b, func(a, b *modelv1.ExternalCA) bool { return proto.Equal(a, b) })
}

// signerLocations returns the URLs of the external CAs.
func signerLocations(cas []*modelv1.ExternalCA) string {
	if len(cas) == 0 {
		return "the managers"
	}
	var out []string
	for _, at := range cas {
		out = append(out, at.GetUrl())
	}
	return strings.Join(out, ", ")
}

func onOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

func (w *changeText) node(a, b *modelv1.Node) {
	if w.created(a != nil, b != nil) {
		return
	}
	w.addIf(a.GetMembership() != b.GetMembership(), "%s", enumText(b.GetMembership().String(), "MEMBERSHIP_"))
	w.addIf(a.GetSpec().GetRole() != b.GetSpec().GetRole(), "to be %s", enumText(b.GetSpec().GetRole().String(), "ROLE_"))
	w.addIf(a != nil && a.GetRole() != b.GetRole(), "is %s", enumText(b.GetRole().String(), "ROLE_"))
	w.addIf(a != nil && a.GetSpec().GetAvailability() != b.GetSpec().GetAvailability(), "%s", enumText(b.GetSpec().GetAvailability().String(), "AVAILABILITY_"))
	w.certificate(a.GetCurrent(), b.GetCurrent())
}

func (w *changeText) certificate(a, b *modelv1.Certificate) {
	w.addIf(b != nil && !bytes.Equal(a.GetSerial(), b.GetSerial()), "certificate %x, generation %d", b.GetSerial(), b.GetGeneration())
}

func (w *changeText) service(a, b *modelv1.Service) {
	if w.created(a != nil, b != nil) {
		return
	}
	// There can be thousands of services per second, so format only values that changed.
	if n := b.GetSpec().GetReplicated().GetReplicas(); n != a.GetSpec().GetReplicated().GetReplicas() {
		w.addIf(true, "%d replicas", n)
	}
	if n := b.GetSpec().GetReplicatedJob().GetCompletions(); n != a.GetSpec().GetReplicatedJob().GetCompletions() {
		w.addIf(true, "%d completions", n)
	}
	if n := b.GetTarget(); n != a.GetTarget() {
		w.addIf(true, "revision %d", n)
	}
	if n := len(b.GetMoves()); n > 0 && len(a.GetMoves()) == 0 { // only from feature level 2
		w.addIf(true, "%d tasks to be moved", n)
	}
}

// files adds the secrets and configs that a service got or lost with a new template.
func (w *changeText) files(a, b *modelv1.TaskTemplate) {
	add := func(text, otherVersion string, refs, others []*modelv1.FileReference) {
		for i, r := range refs {
			same := func(o *modelv1.FileReference) bool { return bytes.Equal(o.GetFile(), r.GetFile()) }
			if slices.ContainsFunc(others, same) || slices.ContainsFunc(refs[:i], same) {
				continue
			}
			change := text
			if slices.ContainsFunc(others, func(o *modelv1.FileReference) bool { return o.GetName() == r.GetName() }) {
				change = otherVersion
			}
			w.addIf(change != "", "%s %s", change, r.GetName())
		}
	}
	add("without secret", "", a.GetSecrets(), b.GetSecrets())
	add("without config", "", a.GetConfigs(), b.GetConfigs())
	add("with secret", "with another version of secret", b.GetSecrets(), a.GetSecrets())
	add("with config", "with another version of config", b.GetConfigs(), a.GetConfigs())
}

func (w *changeText) user(a, b *modelv1.User) {
	if w.created(a != nil, b != nil) {
		return
	}
	w.addIf(a.GetRole() != b.GetRole(), "%s", enumText(b.GetRole().String(), "USER_ROLE_"))
	w.certificate(a.GetCurrent(), b.GetCurrent())
}

func (w *changeText) token(a, b *modelv1.JoinToken) {
	if w.created(a != nil, b != nil) {
		return
	}
	w.addIf(a == nil, "for a %s", enumText(b.GetRole().String(), "ROLE_"))
	w.addIf(a != nil && len(a.GetUsed()) != len(b.GetUsed()), "used %d of %d times", len(b.GetUsed()), b.GetUses())
	w.addIf(a.GetEnd() != b.GetEnd(), "%s", enumText(b.GetEnd().String(), "TOKEN_END_"))
}

func (w *changeText) network(a, b *modelv1.Network) {
	if w.created(a != nil, b != nil) {
		return
	}
	w.addIf(a == nil, "with the subnets %s", strings.Join(b.GetSubnets(), ", "))
	w.addIf(a != nil && b.GetRemoving() && !a.GetRemoving(), "to be removed")
}

func (w *changeText) file(a, b *modelv1.File) {
	if w.created(a != nil, b != nil) {
		return
	}
	w.addIf(a == nil && b.GetNumber() > 0, "version %d", b.GetNumber())
	if a == nil {
		return
	}
	w.addIf(len(a.GetReplaces()) > 0 && len(b.GetReplaces()) == 0, "version %d has the name", b.GetNumber())
	w.addIf(a.GetRotation().GetState() != b.GetRotation().GetState() && b.GetRotation() != nil, "rotation %s", enumText(b.GetRotation().GetState().String(), "FILE_ROTATION_STATE_"))
	w.addIf(!maps.Equal(a.GetSpec().GetLabels(), b.GetSpec().GetLabels()), "other labels")
	w.addIf(b.GetRemoving() && !a.GetRemoving(), "to be removed")
}

func (w *changeText) volume(a, b *modelv1.Volume, now *state) {
	if w.created(a != nil, b != nil) {
		return
	}
	n := now.node(b.GetNode())
	name := cmp.Or(n.GetSpec().GetName(), n.GetDescription().GetHostname(), asID(b.GetNode()).String())
	w.addIf(a == nil, "pinned to node %s", name)
	w.addIf(a != nil && !bytes.Equal(a.GetNode(), b.GetNode()), "moved to node %s", name)
	w.addIf(a != nil && b.GetRemoving() && !a.GetRemoving(), "to be removed")
}

func (w *changeText) member(a, b *modelv1.Member) {
	if w.created(a != nil, b != nil) {
		return
	}
	w.addIf(a == nil && !b.GetVoter(), "learner")
	w.addIf(a.GetVoter() != b.GetVoter() && b.GetVoter(), "voter")
	w.addIf(a != nil && a.GetAddress() != b.GetAddress(), "at %s", b.GetAddress())
}

// enumText returns an enum value as readable text.
func enumText(value, prefix string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(value, prefix)), "_", " ")
}
