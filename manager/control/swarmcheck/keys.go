package swarmcheck

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/keys/compromise"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const day = 24 * time.Hour

// Anything older or longer is a weakness.
const (
	maxTokenLife = 31 * day
	maxUserLife  = day
	maxRootAge   = 366 * day
	maxBackupAge = 8 * day // a weekly one may be a day late
)

func autolock(snap *store.Snapshot) weaknesses {
	return weakIf(!snap.Cluster().GetSpec().GetAutolock(), "the keys on the managers' disks are not locked", "ctl swarm update --autolock")
}

// exposedCAs gives no command, because the servers must get the new key first.
func exposedCAs(snap *store.Snapshot) (found weaknesses) {
	for _, at := range compromise.ExposedCAs(snap.Cluster()) {
		detail := "a compromised manager knows its authentication key"
		if at.GetWithoutKey() {
			detail = "it is used without an authentication key, and a manager was compromised"
		}
		found = append(found, weakness(at.GetUrl(), detail+`; give the server a new key, and set it with "ctl swarm update --external-ca"`)...)
	}
	return found
}

func joinTokens(snap *store.Snapshot) weaknesses {
	every, detail := clusterspec.TokenRotation(snap.Cluster()), "the default join tokens never end"
	if every != 0 {
		detail = "the default join tokens last " + display.Duration(every)
	}
	lasting := every == 0 || every > maxTokenLife
	found := weakIf(!snap.Cluster().GetSpec().GetNoStandingTokens() && lasting, detail, "ctl swarm update --token-rotation 24h")
	for t := range snap.Tokens() {
		if left := time.Unix(0, t.GetExpiresAt()).Sub(snap.Now()); t.GetEnd() == modelv1.TokenEnd_TOKEN_END_UNSPECIFIED && left > maxTokenLife {
			x, _ := id.FromBytes(t.GetId()) // the store has validated it
			found = append(found, weakness(x.String(), "it is valid for another "+display.Duration(left), "ctl swarm token revoke "+x.String())...)
		}
	}
	return found
}

// longLivedUsers leaves out logins, which an issuer limits, and the role discovery, which reads no setting of a container.
func longLivedUsers(snap *store.Snapshot) (found weaknesses) {
	for u := range snap.Users() {
		if store.IsLockedOut(snap.Cluster(), u) {
			continue
		}
		life := time.Duration(u.GetTtl())
		if c := u.GetCurrent(); len(snap.Cluster().GetRoot().GetExternal()) > 0 { // the CA chooses the lifetime
			life = time.Duration(c.GetNotAfter() - c.GetIssuedAt()).Round(time.Hour)
		}
		if life <= maxUserLife || u.GetLogin() != nil || rpc.IsTeamRole(u.GetRole()) || u.GetRole() == modelv1.UserRole_USER_ROLE_DISCOVERY {
			continue
		}
		detail := fmt.Sprintf("%s with certificates for %s", rpc.RoleName(u.GetRole()), display.Duration(life))
		if u.GetRole() == modelv1.UserRole_USER_ROLE_ROTATOR || u.GetRole() == modelv1.UserRole_USER_ROLE_SUPPLIER { // a renewal would replace the certificate of its timer
			found = append(found, weakness(u.GetName(), detail+"; a timer needs them from one run to the next, so skip this user, or let the job log in")...)
			continue
		}
		found = append(found, weakness(u.GetName(), detail, "ctl user renew --ttl 8h --output "+shell.Quote(u.GetName()+".json")+" "+shell.Quote(u.GetName()))...)
	}
	return found
}

func oldRoot(snap *store.Snapshot) weaknesses {
	root := snap.Cluster().GetRoot()
	if len(root.GetCertificates()) == 0 {
		return nil
	}
	signing, err := x509.ParseCertificate(root.GetCertificates()[0])
	if err != nil { // no manager runs with such a root
		return nil
	}
	// A root of the swarm is valid as early as the one before it, so only its end shows its age.
	command, created := "ctl swarm rotate root", signing.NotAfter.Add(-ca.RootLifetime)
	switch {
	case len(root.GetExternal()) > 0:
		command, created = "ctl swarm ca --rotate --ca-cert FILE --external-ca protocol=cfssl,url=URL", signing.NotBefore
	case root.GetGiven():
		command, created = "ctl swarm ca --rotate --ca-cert FILE --ca-key FILE", signing.NotBefore
	}
	age := snap.Now().Sub(created)
	detail := "the root CA is " + display.Duration(age) + " old"
	if root.GetRotation() != nil {
		detail, command = detail+", and its rotation has not ended", "ctl swarm ca --rotate" // follows it
	}
	return weakIf(age > maxRootAge, detail, command)
}

// backup knows only scheduled backups: "ctl swarm backup" leaves no trace in the state.
func backup(snap *store.Snapshot) weaknesses {
	c := snap.Cluster()
	saved, schedule := c.GetBackups().GetSavedAt(), c.GetSpec().GetBackup()
	age := snap.Now().Sub(time.Unix(0, saved))
	detail, every := "no scheduled backup was saved", "24h"
	if d := time.Duration(schedule.GetEvery()); d > 0 && d < maxBackupAge { // the same interval starts the next attempt
		every = d.String()
	}
	command := "ctl swarm update --backup-every " + every
	if saved != 0 {
		detail = "the last scheduled backup is " + display.Duration(age) + " old"
	}
	if len(schedule.GetRecipients()) == 0 {
		command += " --backup-recipient AGE-KEY"
	}
	failing := schedule.GetEvery() > 0 && c.GetBackups().GetFailures() > 0
	switch {
	case saved != 0 && age <= maxBackupAge && !failing:
		return nil
	case c.GetFips():
		return weakness(wholeSwarm, `a swarm in FIPS mode has no scheduled backups; let a timer run "ctl swarm backup", and skip this check`)
	case failing:
		detail += "; the last attempt has failed: " + c.GetBackups().GetFailure()
		if schedule.GetUploadsPaused() {
			command = "ctl swarm update --backup-login " + shell.Quote(schedule.GetLogin())
		}
	case schedule.GetRepository() == "":
		detail += "; the swarm needs --backup-repository, or the daemon of a manager needs --backup-command"
	}
	return weakness(wholeSwarm, detail, command)
}

// minServiceCALife is the time that a company gets to issue the next CA for the services.
const minServiceCALife = 60 * 24 * time.Hour

func serviceCAExpiry(snap *store.Snapshot) weaknesses {
	end, exists := serviceca.End(snap.Cluster().GetServiceCa())
	return weakIf(exists && end.Sub(snap.Now()) < minServiceCALife, "the CA of the services ends on "+end.UTC().Format(time.DateOnly), "ctl swarm service-ca --rotate --ca-cert FILE --ca-key FILE")
}
