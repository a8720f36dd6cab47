package store

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagetrust"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// changeText are the descriptions of the changes of one object, for the audit trail. They contain
// no secrets, and of text that users wrote only names.
type changeText []string

// addIf adds the formatted text if holds is true.
func (t *changeText) addIf(holds bool, format string, args ...any) {
	switch {
	case holds && len(args) > 0:
		*t = append(*t, fmt.Sprintf(format, args...))
	case holds:
		*t = append(*t, format)
	}
}

// created adds "made" or "removed" and reports whether the object was removed.
func (t *changeText) created(was, is bool) (gone bool) {
	t.addIf(!was && is, "made")
	t.addIf(!is, "removed")
	return !is
}

func (t *changeText) cluster(a, b *modelv1.Cluster) {
	old, spec := a.GetSpec(), b.GetSpec()
	t.created(a != nil, b != nil)
	t.addIf(old.GetAutolock() != spec.GetAutolock(), "autolock %s", onOff(spec.GetAutolock()))
	t.addIf(old.GetNoStandingTokens() != spec.GetNoStandingTokens(), "standing tokens %s", onOff(!spec.GetNoStandingTokens()))
	t.addIf(encrypts(old) != encrypts(spec) && auditsEncryption(b), "data path encryption %s", onOff(encrypts(spec)))
	t.addIf(clusterspec.DefaultNetwork(old) != clusterspec.DefaultNetwork(spec) && auditsDefaultNetwork(b), "default network %s", clusterspec.DefaultNetwork(spec))
	if a == nil {
		return
	}
	defaults := clusterspec.ContainerDefaults(spec)
	t.addIf(clusterspec.ContainerDefaults(old) != defaults && auditsContainerDefaults(b), "container defaults %d", defaults)
	t.addIf(old.GetDefaultUserns() != spec.GetDefaultUserns() && auditsDefaultUserns(b), "default userns %s", containerspec.UsernsName(spec.GetDefaultUserns()))
	t.addIf(old.GetSpareImages() != spec.GetSpareImages() && auditsSpareImages(b), "spare images %s", onOff(spec.GetSpareImages()))
	t.addIf(!a.GetChecksAddresses() && b.GetChecksAddresses(), "nodes check the addresses of containers")
	t.addIf(len(b.GetCondemnation().GetNodes()) > len(a.GetCondemnation().GetNodes()), "managers that may be compromised: %s", compromisedNames(b.GetCondemnation()))
	if a.GetCondemnation() != nil && b.GetCondemnation() == nil {
		t.recoveryEnd(b.GetCondemned())
	}
	if auditsBackups(b) {
		t.backups(a, b)
	}
	if every := b.GetSpec().GetRootRotation(); every != old.GetRootRotation() && auditsRootRotation(b) {
		t.addIf(every != 0, "root rotation every %v", time.Duration(every))
		t.addIf(every == 0, "no scheduled root rotation")
	}
	for _, text := range imagetrust.Changes(a.GetImageTrust(), b.GetImageTrust()) {
		t.addIf(true, "%s", text)
	}
	for _, text := range floatingspec.Changes(a.GetFloatingAddresses(), b.GetFloatingAddresses()) {
		t.addIf(true, "%s", text)
	}
	t.serviceCA(a, b)
	t.standingToken("worker", a.GetWorkerToken(), b.GetWorkerToken())
	t.standingToken("manager", a.GetManagerToken(), b.GetManagerToken())
	t.addIf(a.GetUnlockNumber() != b.GetUnlockNumber() && len(b.GetUnlockKey()) > 0, "unlock key %d", b.GetUnlockNumber())
	t.addIf(!proto.Equal(a.GetUnlockKeyReservation(), b.GetUnlockKeyReservation()) && b.GetUnlockKeyReservation() != nil, "a job has reserved the unlock key")
	t.addIf(a.GetUnlockKeyReservation() != nil && b.GetUnlockKeyReservation() == nil, "a job has released the unlock key")
	t.addIf(!bytes.Equal(a.GetRoot().GetKey(), b.GetRoot().GetKey()), "another root key")
	t.addIf(!sameExternal(a.GetRoot().GetExternal(), b.GetRoot().GetExternal()), "the root signs at %s", signerLocations(b.GetRoot().GetExternal()))
	t.addIf(a.GetDataKey().GetActive() != b.GetDataKey().GetActive(), "data key %d", b.GetDataKey().GetActive())
	t.addIf(b.GetFeatureLevel() > a.GetFeatureLevel() && auditsFeatureLevel(b), "feature level %d", b.GetFeatureLevel())
}

// serviceCA describes new keys that sign for services, and changed settings of their certificates.
func (t *changeText) serviceCA(a, b *modelv1.Cluster) {
	was, is := a.GetServiceCa(), b.GetServiceCa()
	if root := serviceca.NewestRoot(is); !proto.Equal(root, serviceca.NewestRoot(was)) {
		t.addIf(true, "root for services with SHA-256 %x", sha256.Sum256(root.GetPublic()))
		t.addIf(is.GetDistrustedAt() != was.GetDistrustedAt(), "services trust no former key")
	}
	t.addIf(!proto.Equal(a.GetSpec().GetServiceCerts(), b.GetSpec().GetServiceCerts()), "other settings for the certificates of services")
}

// backups describes a changed schedule for backups, and the result of an attempt.
func (t *changeText) backups(a, b *modelv1.Cluster) {
	every := clusterspec.BackupInterval(b)
	t.addIf(every != clusterspec.BackupInterval(a) && every != 0, "backups every %v", every)
	t.addIf(every != clusterspec.BackupInterval(a) && every == 0, "no scheduled backups")
	t.addIf(!slices.Equal(a.GetSpec().GetBackup().GetRecipients(), b.GetSpec().GetBackup().GetRecipients()), "other recipients of backups")
	was, is := a.GetSpec().GetBackup(), b.GetSpec().GetBackup()
	t.addIf(was.GetRepository() != is.GetRepository() && is.GetRepository() != "", "backups go to %s", is.GetRepository())
	t.addIf(was.GetRepository() != is.GetRepository() && is.GetRepository() == "", "no bucket for backups")
	t.addIf(was.GetLogin() != is.GetLogin() && is.GetLogin() != "", "backup login %s", is.GetLogin())
	t.addIf(was.GetUploadsPaused() && !is.GetUploadsPaused(), "uploads of backups resumed")
	t.addIf(a.GetBackups().GetSavedAt() != b.GetBackups().GetSavedAt(), "backup saved by %s", b.GetBackups().GetSavedBy())
	t.addIf(a.GetBackups().GetFailures() < b.GetBackups().GetFailures(), "backup failed")
}

// encrypts reports whether the packets of networks are encrypted between hosts.
func encrypts(spec *modelv1.ClusterSpec) bool {
	return spec.GetNetworks().GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
}

// recoveryEnd describes the end of the recovery from compromised managers. Entries before feature level 7 list no external CAs.
func (t *changeText) recoveryEnd(e *modelv1.CondemnationEnd) {
	var urls []string
	for _, at := range e.GetExposedCas() {
		urls = append(urls, at.GetUrl())
	}
	t.addIf(len(urls) == 0, "nothing that managers knew which may be compromised counts any more")
	t.addIf(len(urls) > 0, "managers that may be compromised can still use the external CA at %s", strings.Join(urls, " "))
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
func (t *changeText) standingToken(role string, a, b []byte) {
	t.addIf(!bytes.Equal(a, b) && len(b) > 0, "another %s token", role)
	t.addIf(!bytes.Equal(a, b) && len(b) == 0, "no %s token", role)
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

func (t *changeText) node(a, b *modelv1.Node) {
	if t.created(a != nil, b != nil) {
		return
	}
	t.addIf(a.GetMembership() != b.GetMembership(), "%s", enumText(b.GetMembership().String(), "MEMBERSHIP_"))
	t.addIf(a.GetSpec().GetRole() != b.GetSpec().GetRole(), "to be %s", enumText(b.GetSpec().GetRole().String(), "ROLE_"))
	t.addIf(a != nil && a.GetRole() != b.GetRole(), "is %s", enumText(b.GetRole().String(), "ROLE_"))
	t.addIf(a != nil && a.GetSpec().GetAvailability() != b.GetSpec().GetAvailability(), "%s", enumText(b.GetSpec().GetAvailability().String(), "AVAILABILITY_"))
	t.certificate(a.GetCurrent(), b.GetCurrent())
}

func (t *changeText) certificate(a, b *modelv1.Certificate) {
	t.addIf(b != nil && !bytes.Equal(a.GetSerial(), b.GetSerial()), "certificate %x, generation %d", b.GetSerial(), b.GetGeneration())
}

func (t *changeText) service(a, b *modelv1.Service) {
	if t.created(a != nil, b != nil) {
		return
	}
	// There can be thousands of services per second, so format only values that changed.
	if n := b.GetSpec().GetReplicated().GetReplicas(); n != a.GetSpec().GetReplicated().GetReplicas() {
		t.addIf(true, "%d replicas", n)
	}
	if n := b.GetSpec().GetReplicatedJob().GetCompletions(); n != a.GetSpec().GetReplicatedJob().GetCompletions() {
		t.addIf(true, "%d completions", n)
	}
	if n := b.GetTarget(); n != a.GetTarget() {
		t.addIf(true, "revision %d", n)
	}
	if n := b.GetCanaries(); n != a.GetCanaries() { // only from feature level 5
		t.addIf(n > 0, "%d canaries", n)
		t.addIf(n == 0 && b.GetTarget() == a.GetTarget(), "revision %d promoted", b.GetTarget())
	}
	if n := len(b.GetMoves()); n > 0 && len(a.GetMoves()) == 0 { // only from feature level 2
		t.addIf(true, "%d tasks to be moved", n)
	}
}

// files adds the identity, the secrets and the configs that a service got or lost with a new template.
func (t *changeText) files(a, b *modelv1.TaskTemplate) {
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
			t.addIf(change != "", "%s %s", change, r.GetName())
		}
	}
	t.addIf(a.GetIdentity() == nil && b.GetIdentity() != nil, "with an identity")
	t.addIf(a.GetIdentity() != nil && b.GetIdentity() == nil, "without an identity")
	add("without secret", "", a.GetSecrets(), b.GetSecrets())
	add("without config", "", a.GetConfigs(), b.GetConfigs())
	add("with secret", "with another version of secret", b.GetSecrets(), a.GetSecrets())
	add("with config", "with another version of config", b.GetConfigs(), a.GetConfigs())
}

func (t *changeText) user(a, b *modelv1.User) {
	if t.created(a != nil, b != nil) {
		return
	}
	t.addIf(a.GetRole() != b.GetRole(), "%s", enumText(b.GetRole().String(), "USER_ROLE_"))
	for _, g := range b.GetGrants() {
		t.addIf(a == nil, "%s in team %s", enumText(g.GetRole().String(), "USER_ROLE_"), g.GetTeam())
	}
	t.entries("secret", a.GetSecrets(), b.GetSecrets())
	t.certificate(a.GetCurrent(), b.GetCurrent())
}

func (t *changeText) team(a, b *modelv1.TeamSpec) {
	if t.created(a != nil, b != nil) {
		return
	}
	t.entries("allowance", a.GetAllow(), b.GetAllow())
	t.entries("stack", a.GetStacks(), b.GetStacks())
	t.entries("constraint", a.GetConstraints(), b.GetConstraints())
	t.addIf(a != nil && (!proto.Equal(a.GetLimits(), b.GetLimits()) || a.GetChangesPerSecond() != b.GetChangesPerSecond()), "other limits")
}

// entries adds what a list has gained and lost.
func (t *changeText) entries(noun string, old, now []string) {
	for _, entry := range now {
		t.addIf(!slices.Contains(old, entry), "with %s %s", noun, entry)
	}
	for _, entry := range old {
		t.addIf(!slices.Contains(now, entry), "without %s %s", noun, entry)
	}
}

func (t *changeText) token(a, b *modelv1.JoinToken) {
	if t.created(a != nil, b != nil) {
		return
	}
	t.addIf(a == nil, "for a %s", enumText(b.GetRole().String(), "ROLE_"))
	t.addIf(a != nil && len(a.GetUsed()) != len(b.GetUsed()), "used %d of %d times", len(b.GetUsed()), b.GetUses())
	t.addIf(a.GetEnd() != b.GetEnd(), "%s", enumText(b.GetEnd().String(), "TOKEN_END_"))
}

func (t *changeText) network(a, b *modelv1.Network) {
	if t.created(a != nil, b != nil) {
		return
	}
	t.addIf(a == nil, "with the subnets %s", strings.Join(b.GetSubnets(), ", "))
	t.addIf(a != nil && b.GetRemoving() && !a.GetRemoving(), "to be removed")
}

var auditsRemovedVersions = since(featurelevel.Seventh)

func (t *changeText) file(a, b *modelv1.File, now *state) {
	keepsName := (&Snapshot{state: now}).NamedFile(a.GetKind(), a.GetSpec().GetName()) != nil
	if b == nil && keepsName && auditsRemovedVersions(now.cluster) { // "removed" alone would read as the end of the secret
		t.addIf(true, "version %d removed", max(1, a.GetNumber()))
		return
	}
	if t.created(a != nil, b != nil) {
		return
	}
	t.addIf(a == nil && b.GetNumber() > 0, "version %d", b.GetNumber())
	if a == nil {
		return
	}
	t.addIf(len(a.GetReplaces()) > 0 && len(b.GetReplaces()) == 0 || a.GetNumber() != b.GetNumber(), "version %d has the name", b.GetNumber())
	t.addIf(b.GetDeployed() && !a.GetDeployed(), "with the data of a stack")
	t.addIf(a.GetRotation().GetState() != b.GetRotation().GetState() && b.GetRotation() != nil, "rotation %s", enumText(b.GetRotation().GetState().String(), "FILE_ROTATION_STATE_"))
	t.addIf(!maps.Equal(a.GetSpec().GetLabels(), b.GetSpec().GetLabels()), "other labels")
	t.addIf(b.GetRemoving() && !a.GetRemoving(), "to be removed")
}

func (t *changeText) volume(a, b *modelv1.Volume, now *state) {
	if t.created(a != nil, b != nil) {
		return
	}
	n := now.node(b.GetNode())
	name := cmp.Or(n.GetSpec().GetName(), n.GetDescription().GetHostname(), id.Of(b.GetNode()).String())
	t.addIf(a == nil, "pinned to node %s", name)
	isChosen := b.GetReplacement().GetChosen() && AwaitsRename(b) && !AwaitsRename(a)
	t.addIf(isChosen, "chosen as copy %s/%s", name, b.GetReplacement().GetSource())
	t.addIf(a != nil && !isChosen && !bytes.Equal(a.GetNode(), b.GetNode()), "moved to node %s", name)
	t.addIf(b.GetOrigin().GetBackup() != "" && a.GetOrigin() == nil, "has data from backup %.8s", b.GetOrigin().GetBackup())
	t.addIf(a != nil && b.GetRemoving() && !a.GetRemoving(), "to be removed")
	t.addIf(b.GetConfirmed() && !a.GetConfirmed(), "confirmed for jobs")
}

func (t *changeText) member(a, b *modelv1.Member) {
	if t.created(a != nil, b != nil) {
		return
	}
	t.addIf(a == nil && !b.GetVoter(), "learner")
	t.addIf(a.GetVoter() != b.GetVoter() && b.GetVoter(), "voter")
	t.addIf(a != nil && a.GetAddress() != b.GetAddress(), "at %s", b.GetAddress())
}

// enumText returns an enum value as readable text.
func enumText(value, prefix string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(value, prefix)), "_", " ")
}

func (t *changeText) clusterVolume(a, b *modelv1.ClusterVolume, now *state) {
	if t.created(a != nil, b != nil) {
		return
	}
	old, spec := a.GetSpec(), b.GetSpec()
	t.addIf(a == nil, "driver %s", spec.GetDriver())
	t.addIf(a == nil && spec.GetHandle() != "", "adopted")
	t.addIf(old.GetRequiredBytes() != spec.GetRequiredBytes(), "%d bytes", spec.GetRequiredBytes())
	t.addIf(old.GetFailover() != spec.GetFailover(), "failover %s", onOff(spec.GetFailover()))
	for _, secret := range spec.GetSecrets() {
		had := slices.ContainsFunc(old.GetSecrets(), func(was *modelv1.VolumeSecret) bool { return proto.Equal(was, secret) })
		t.addIf(!had, "secret %s", secret.GetName())
	}
	t.addIf(b.GetRemoving() && !a.GetRemoving(), "to be removed with its data")
	t.addIf(b.GetUnverified() && !a.GetUnverified(), "unverified")
	t.addIf(b.GetSilentHostsOff() && !a.GetSilentHostsOff(), "silent hosts confirmed as off")
	after := volumeAttachmentsByID(b)
	for _, was := range a.GetAttachments() {
		n, is := now.node(was.GetNode()), after[id.Of(was.GetId())]
		name := cmp.Or(n.GetSpec().GetName(), n.GetDescription().GetHostname(), id.Of(was.GetNode()).String())
		t.addIf(is.GetHostOff() && !was.GetHostOff(), "node %s confirmed as off", name)
		t.addIf(is == nil, "attachment to node %s dropped", name)
	}
}
