package events

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagetrust"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// swarmEntry returns an entry for the swarm itself.
func (eb *eventBuilder) swarmEntry() Entry {
	c := eb.after.Cluster()
	return Entry{
		Event:  &controlv1.Event{Type: TypeSwarm, Id: c.GetId(), Name: c.GetSpec().GetName()},
		Labels: c.GetSpec().GetLabels(),
	}
}

// swarm adds the events of a changed cluster object. They never contain keys or tokens.
func (eb *eventBuilder) swarm(old, c *modelv1.Cluster) {
	if old == nil {
		eb.add(eb.swarmEntry(), "create", "", nil)
		return
	}
	if !bytes.Equal(old.GetHistory(), c.GetHistory()) {
		eb.add(eb.swarmEntry(), "new-history", "a new cluster was forced from one manager, or a backup was restored", nil)
	}
	if attributes := settings(old.GetSpec(), c.GetSpec()); len(attributes) > 0 {
		eb.add(eb.swarmEntry(), "update", "", attributes)
	}
	if !bytes.Equal(old.GetWorkerToken(), c.GetWorkerToken()) && len(c.GetWorkerToken()) > 0 {
		eb.add(eb.swarmEntry(), "token-rotated", "", map[string]string{"role": "worker"})
	}
	if !bytes.Equal(old.GetManagerToken(), c.GetManagerToken()) && len(c.GetManagerToken()) > 0 {
		eb.add(eb.swarmEntry(), "token-rotated", "", map[string]string{"role": "manager"})
	}
	if changes := imagetrust.Changes(old.GetImageTrust(), c.GetImageTrust()); len(changes) > 0 {
		eb.add(eb.swarmEntry(), "update", "", map[string]string{"imagetrust": strings.Join(changes, ", ")})
	}
	if changes := floatingspec.Changes(old.GetFloatingAddresses(), c.GetFloatingAddresses()); len(changes) > 0 {
		eb.add(eb.swarmEntry(), "update", "", map[string]string{"floatingaddresses": strings.Join(changes, ", ")})
	}
	eb.root(old.GetRoot(), c.GetRoot())
	eb.serviceCA(old.GetServiceCa(), c.GetServiceCa())
	eb.condemnation(old.GetCondemnation(), c)
	eb.backups(old.GetBackups(), c.GetBackups())
}

// serviceCA adds a rotation of the keys that sign for services.
func (eb *eventBuilder) serviceCA(was, is *modelv1.ServiceCA) {
	if was != nil && !proto.Equal(serviceca.NewestRoot(was), serviceca.NewestRoot(is)) {
		eb.add(eb.swarmEntry(), "service-ca-rotated", "", map[string]string{"now": strconv.FormatBool(was.GetDistrustedAt() != is.GetDistrustedAt())})
	}
}

// backups adds the result of a scheduled backup.
func (eb *eventBuilder) backups(was, is *modelv1.BackupStatus) {
	if is.GetSavedAt() != was.GetSavedAt() {
		eb.add(eb.swarmEntry(), "backup-saved", "", map[string]string{"node": is.GetSavedBy(), "bytes": decimal(is.GetSize())})
	}
	if is.GetFailures() > was.GetFailures() {
		eb.add(eb.swarmEntry(), "backup-failed", is.GetFailure(), nil)
	}
}

// condemnation adds the events of the recovery from a compromised manager.
func (eb *eventBuilder) condemnation(was *modelv1.Condemnation, c *modelv1.Cluster) {
	is := c.GetCondemnation()
	switch {
	case is != nil && len(is.GetNodes()) > len(was.GetNodes()):
		n := is.GetNodes()[len(is.GetNodes())-1]
		e := eb.swarmEntry()
		if x, err := id.FromBytes(n.GetNode()); err == nil {
			e.Node = x
		}
		eb.add(e, "condemn-start", "node "+n.GetName()+" may be compromised: the keys and tokens that it had are being replaced",
			map[string]string{"condemnation": hex.EncodeToString(is.GetId()), "node": n.GetName()})
	case is != nil && was.GetStep() != is.GetStep():
		eb.add(eb.swarmEntry(), "condemn-step", "", map[string]string{
			"condemnation": hex.EncodeToString(is.GetId()), "step": enumText(is.GetStep().String(), "CONDEMNATION_STEP_"),
		})
	case is == nil && was != nil:
		e := c.GetCondemned()
		text, attributes := "", map[string]string{"condemnation": hex.EncodeToString(e.GetId()), "leftbehind": strconv.FormatUint(e.GetLeftBehind(), 10)}
		if n := len(e.GetExposedCas()); n > 0 {
			text, attributes["exposedcas"] = "the compromised managers can still use the external CA: change its authentication key", strconv.Itoa(n)
		}
		eb.add(eb.swarmEntry(), "condemn-end", text, attributes)
	}
}

// These are the actions of external CAs.
const (
	ExternalFails = "external-ca-fails"
	ExternalBack  = "external-ca-back"
)

// external adds an event for each external CA that starts or stops failing.
func (eb *eventBuilder) external(old, now *modelv1.RootCA) {
	for _, h := range now.GetExternalHealth() {
		failed := slices.ContainsFunc(old.GetExternalHealth(), func(o *modelv1.ExternalHealth) bool { return o.GetUrl() == h.GetUrl() && o.GetFailing() })
		switch attributes := map[string]string{"url": h.GetUrl()}; {
		case h.GetFailing() && !failed:
			eb.add(eb.swarmEntry(), ExternalFails, h.GetError(), attributes)
		case !h.GetFailing() && failed:
			eb.add(eb.swarmEntry(), ExternalBack, "", attributes)
		}
	}
}

// root adds the events of a root CA rotation.
func (eb *eventBuilder) root(old, now *modelv1.RootCA) {
	eb.external(old, now)
	was, is := old.GetRotation(), now.GetRotation()
	switch {
	case is != nil && !bytes.Equal(was.GetId(), is.GetId()):
		eb.add(eb.swarmEntry(), "root-rotation-start", "", map[string]string{"rotation": hex.EncodeToString(is.GetId())})
	case is != nil && was.GetPhase() != is.GetPhase():
		eb.add(eb.swarmEntry(), "root-rotation-phase", "", map[string]string{"rotation": hex.EncodeToString(is.GetId()), "phase": phase(is.GetPhase())})
	case is == nil && was != nil:
		e := now.GetLast()
		eb.add(eb.swarmEntry(), "root-rotation-end", "", map[string]string{
			"rotation": hex.EncodeToString(e.GetId()), "leftbehind": strconv.FormatUint(e.GetLeftBehind(), 10),
			"outcome": strings.ToLower(strings.TrimPrefix(e.GetOutcome().String(), "ROOT_OUTCOME_")),
		})
	}
}

func phase(p modelv1.RootPhase) string {
	return strings.ToLower(strings.TrimPrefix(p.String(), "ROOT_PHASE_"))
}

// settings returns the old and new values of the changed settings. The value 0 stands for
// the default.
func settings(old, now *modelv1.ClusterSpec) map[string]string {
	out := make(map[string]string)
	length := func(key string, a, b int64) {
		addChange(out, key, time.Duration(a).String(), time.Duration(b).String())
	}
	addChange(out, "name", old.GetName(), now.GetName())
	length("heartbeat", old.GetHeartbeatPeriod(), now.GetHeartbeatPeriod())
	length("lease", old.GetLease(), now.GetLease())
	length("exclusivegrace", old.GetExclusiveGrace(), now.GetExclusiveGrace())
	addChange(out, "draindeadline", drainDeadline(old), drainDeadline(now))
	length("certexpiry", old.GetCertExpiry(), now.GetCertExpiry())
	length("managercertexpiry", old.GetManagerCertExpiry(), now.GetManagerCertExpiry())
	length("expiredgrace", old.GetExpiredGrace(), now.GetExpiredGrace())
	addChange(out, "expiredrenewal", enumText(old.GetExpiredRenewal().String(), "EXPIRED_RENEWAL_"), enumText(now.GetExpiredRenewal().String(), "EXPIRED_RENEWAL_"))
	length("deadmanagerremoval", old.GetDeadManagerRemoval(), now.GetDeadManagerRemoval())
	addChange(out, "witness", witnessMode(old), witnessMode(now))
	addChange(out, "tokenrotation", tokenRotation(old), tokenRotation(now))
	length("rootrotation", old.GetRootRotation(), now.GetRootRotation())
	length("backupevery", old.GetBackup().GetEvery(), now.GetBackup().GetEvery())
	addChange(out, "backuprepository", old.GetBackup().GetRepository(), now.GetBackup().GetRepository())
	addChange(out, "backuplogin", old.GetBackup().GetLogin(), now.GetBackup().GetLogin())
	addChange(out, "backuprecipients", strings.Join(old.GetBackup().GetRecipients(), " "), strings.Join(now.GetBackup().GetRecipients(), " "))
	addChange(out, "standingtokens", onOff(!old.GetNoStandingTokens()), onOff(!now.GetNoStandingTokens()))
	addChange(out, "taskhistory", strconv.FormatInt(old.GetTaskHistory(), 10), strconv.FormatInt(now.GetTaskHistory(), 10))
	addChange(out, "snapshotinterval", decimal(old.GetSnapshotInterval()), decimal(now.GetSnapshotInterval()))
	addChange(out, "massexpiryguard", guard(old), guard(now))
	addChange(out, "spareimages", onOff(old.GetSpareImages()), onOff(now.GetSpareImages()))
	addChange(out, "autobalance", onOff(old.GetAutoBalance()), onOff(now.GetAutoBalance()))
	addChange(out, "datapathencryption", encryption(old), encryption(now))
	addChange(out, "datapathport", decimal(uint64(old.GetNetworks().GetDataPathPort())), decimal(uint64(now.GetNetworks().GetDataPathPort())))
	addChange(out, "datapathmtu", decimal(uint64(old.GetNetworks().GetDataPathMtu())), decimal(uint64(now.GetNetworks().GetDataPathMtu())))
	addChange(out, "addresspools", strings.Join(old.GetNetworks().GetAddressPools(), " "), strings.Join(now.GetNetworks().GetAddressPools(), " "))
	addChange(out, "subnetlength", decimal(uint64(old.GetNetworks().GetSubnetLength())), decimal(uint64(now.GetNetworks().GetSubnetLength())))
	addChange(out, "defaultnetwork", clusterspec.DefaultNetwork(old), clusterspec.DefaultNetwork(now))
	addChange(out, "containerdefaults", decimal(uint64(clusterspec.ContainerDefaults(old))), decimal(uint64(clusterspec.ContainerDefaults(now))))
	addChange(out, "defaultuserns", containerspec.UsernsName(old.GetDefaultUserns()), containerspec.UsernsName(now.GetDefaultUserns()))
	had, has := old.GetServiceCerts(), now.GetServiceCerts()
	addChange(out, "trustdomain", had.GetTrustDomain(), has.GetTrustDomain())
	addChange(out, "tokenissuer", had.GetTokenIssuer(), has.GetTokenIssuer())
	length("servicecertexpiry", had.GetExpiry(), has.GetExpiry())
	length("servicecertreserve", had.GetReserve(), has.GetReserve())
	addLabelChanges(out, old.GetLabels(), now.GetLabels())
	return out
}

func drainDeadline(spec *modelv1.ClusterSpec) string {
	return clusterspec.FormatDrainDeadline(time.Duration(spec.GetDrainDeadline()))
}

func tokenRotation(spec *modelv1.ClusterSpec) string {
	switch every := time.Duration(spec.GetTokenRotation()); {
	case every == 0:
		return "default"
	case every >= clusterspec.NoTokenRotation:
		return "off"
	default:
		return every.String()
	}
}

func witnessMode(spec *modelv1.ClusterSpec) string {
	if spec.GetWitness() == modelv1.WitnessMode_WITNESS_MODE_AUTO {
		return "auto"
	}
	return "manual"
}

func guard(spec *modelv1.ClusterSpec) string { return onOff(!spec.GetMassExpiryGuardOff()) }

func encryption(spec *modelv1.ClusterSpec) string {
	return onOff(spec.GetNetworks().GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF)
}

func onOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}
