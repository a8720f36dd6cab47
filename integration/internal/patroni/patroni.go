// Package patroni has what the tests share that run the guide "Highly available PostgreSQL" on lab hosts: the images, the commands
// of the guide, and the roles of the members. The tests run the commands themselves, from a folder in integration/lab.
package patroni

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/integration/internal/lab"
)

const (
	// Example is the folder with the stack of the guide.
	Example = "../../../examples/postgresql-ha"
	page    = "../../../docs/how-to/postgresql-ha.md"
)

// The roles of the members, as "patronictl list" prints them.
const (
	Primary = "Leader"
	Standby = "Sync Standby"
	Replica = "Replica"
)

// Commands for a task of pg_db.
const (
	// ListMembers prints the input of TasksByRole.
	ListMembers = "patronictl list --format json"
	// ListStandbys prints "streaming" for each standby that follows the primary.
	ListStandbys = `psql service=primary -Atc 'SELECT state FROM pg_stat_replication'`
)

// PushImages adds the two versions of the guide's image to the registry of a lab. archive has the files of the image.
func PushImages(ctx context.Context, l *lab.Lab, archive string) error {
	// Two entrypoints give the versions different digests. Both only run their arguments.
	return errors.Join(l.PushRootFS(ctx, archive, "/usr/bin/env", "example/postgres-ha:1"), l.PushRootFS(ctx, archive, "/bin/env", "example/postgres-ha:2"))
}

// Code returns the block of the guide after words, with the images of PushImages. See [guide.Code] for the changes.
func Code(words string, changes ...string) (string, error) {
	code, err := guide.Code(page, words, changes...)
	return strings.ReplaceAll(code, "registry.example.com/", "example/"), err
}

// TasksByRole returns the task that has each role, such as "pg_db.2". It returns an error unless each role has a running member.
func TasksByRole(members string) (map[string]string, error) {
	var all []struct{ Member, Role, State string }
	if err := json.Unmarshal([]byte(members), &all); err != nil {
		return nil, fmt.Errorf("%q: %w", members, err)
	}
	tasks := map[string]string{}
	for _, m := range all {
		if m.State == "running" || m.State == "streaming" {
			tasks[m.Role] = "pg_db." + strings.TrimPrefix(m.Member, "db")
		}
	}
	if slices.Contains([]string{tasks[Primary], tasks[Standby], tasks[Replica]}, "") {
		return nil, fmt.Errorf("got the members %s, want a running one in each role", members)
	}
	return tasks, nil
}

// HostOf returns a command that prints the node of a task such as "pg_db.2". It works for any replicated service.
func HostOf(task string) string {
	service, _, _ := strings.Cut(task, ".")
	return listTasks + service + ` | sed -n 's/^` + task + ` //p' | grep .`
}

// TaskOn returns a command that prints the task of a service on a host, such as "pg_db.2". It works for any replicated service.
func TaskOn(host, service string) string {
	return listTasks + service + ` | sed -n 's/ ` + host + `$//p' | grep .`
}

const listTasks = `ctl service ps -f desired-state=running --format '{{.Name}} {{.Node}}' `
