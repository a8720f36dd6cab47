package keys

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// showSecrets lists the secrets of services that the compromised managers could read, with the commands
// that replace them, unless the output is JSON or quiet. limit is the timeout of the request.
func (r *recovery) showSecrets(ctx context.Context, v *controlv1.RootView, limit time.Duration) error {
	if r.order.json || r.order.quiet {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	nodes := v.GetCondemnation().GetNodes()
	if v.GetCondemnation() == nil {
		nodes = v.GetCondemned().GetNodes()
	}
	if !slices.ContainsFunc(nodes, func(n *modelv1.Condemned) bool { return n.GetExposure() == nil }) {
		return r.showSecretsOfWorkers(ctx, nodes)
	}
	secrets, _, err := conn.ListSecrets(ctx, r.api, nil)
	if err != nil {
		return fmt.Errorf("list the secrets that %s could read: %w", newCompromisedLine(v).nodeNames(), err)
	}
	// Later secrets are encrypted with keys that the managers did not have.
	var ended int64
	if v.GetCondemnation() == nil { // otherwise GetCondemned returns an earlier recovery
		ended = v.GetCondemned().GetEndedAt()
	}
	secrets = slices.DeleteFunc(secrets, func(s *modelv1.File) bool { return ended != 0 && s.GetMeta().GetCreatedAt() > ended })
	if len(secrets) == 0 {
		return nil
	}
	slices.SortFunc(secrets, func(a, b *modelv1.File) int {
		return natural.Compare(a.GetSpec().GetName(), b.GetSpec().GetName())
	})
	advise, err := loadAdviser(ctx, r.api)
	if err != nil {
		return err
	}
	return r.api.Streams().Println("%s", advise.commands(newCompromisedLine(v).nodeNames()+" could read", secrets))
}

// showSecretsOfWorkers lists the secrets of nodes that have never been managers.
func (r *recovery) showSecretsOfWorkers(ctx context.Context, nodes []*modelv1.Condemned) error {
	advise, err := loadAdviser(ctx, r.api)
	if err != nil {
		return err
	}
	var parts []string
	for _, n := range nodes {
		parts = append(parts, exposureAdvice(n.GetName(), n.GetExposure(), advise))
	}
	return r.api.Streams().Println("%s", strings.Join(parts, "\n"))
}

// An adviser knows which secrets belong to backups.
type adviser struct {
	services []*controlv1.ServiceView
	cluster  *modelv1.Cluster
}

func loadAdviser(ctx context.Context, api *conn.Conn) (adviser, error) {
	services, err := conn.ListServices(ctx, api, nil)
	if err != nil {
		return adviser{}, fmt.Errorf("list the backup jobs: %w", err)
	}
	cluster, err := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return adviser{}, fmt.Errorf("read the schedule of the backups: %w", err)
	}
	return adviser{services, cluster.GetCluster()}, nil
}

// commands returns the commands that replace secrets. The secrets of backups get the commands that test the new data first.
// subject begins each heading, such as "dev02 could read".
func (a adviser) commands(subject string, secrets []*modelv1.File) string {
	var commands, jobCommands []string
	for _, secret := range secrets {
		name := secret.GetSpec().GetName()
		jobs, hasOtherUsers := backupJobsWith(name, a.services)
		for _, job := range jobs {
			jobCommands = append(jobCommands, backupspec.NewKeyCommand(job.GetService().GetSpec().GetName(), job.GetTemplate()))
		}
		switch {
		case backupspec.IsSwarmLogin(a.cluster, secret):
			commands = append(commands, "ctl swarm update --backup-login-file FILE")
		case len(jobs) == 0 || hasOtherUsers:
			commands = append(commands, "ctl secret rotate "+name+" FILE")
		}
	}
	var lines []string
	add := func(heading string, commands []string) {
		if len(commands) > 0 {
			lines = append(lines, subject+heading+"\n    "+strings.Join(commands, "\n    "))
		}
	}
	slices.Sort(jobCommands)
	add(" the keys and credentials of volume backups. Keep the old key files for the old backups. "+
		"Create new credentials, a new key (openssl rand -hex 32) and a new location, then run:", slices.Compact(jobCommands))
	add(" these secrets of services. Change the passwords and keys in them, then run:", commands)
	return strings.Join(lines, "\n")
}

// backupJobsWith returns the jobs that save volumes and use the secret, and reports whether other services use the secret too.
func backupJobsWith(secret string, services []*controlv1.ServiceView) (jobs []*controlv1.ServiceView, hasOtherUsers bool) {
	isSecret := func(r *modelv1.FileReference) bool { return r.GetName() == secret }
	for _, v := range services {
		switch t := v.GetTemplate(); {
		case v.GetService().GetRemoving() || !slices.ContainsFunc(t.GetSecrets(), isSecret):
		case !backupspec.HasImage(t):
			hasOtherUsers = true
		case backupspec.TaskOf(t).Action == backupspec.Save:
			jobs = append(jobs, v)
		}
	}
	return jobs, hasOtherUsers
}
