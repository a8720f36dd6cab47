package login

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
)

// repeatPrevious takes the address from the chosen or current context, with the managers that it has learned since.
func (r *request) repeatPrevious() (err error) {
	r.name = cmp.Or(r.name, r.selected)
	var who *contextstore.Context
	if !contextstore.IsLocal(r.name) {
		if who, err = r.store.Get(r.name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if who == nil || who.Login == nil {
		return iostreams.WithHint(iostreams.UsageError(`login: context %s has no login to repeat: want the address of a swarm, which "ctl issuer ls" shows to an admin`, r.name), registryHint)
	}
	pin, named, err := conn.ParseLoginAddress(who.Login.Address)
	if err != nil {
		return fmt.Errorf("context %s: address for logins: %w", r.name, err)
	}
	r.previous, r.swarm, r.named = who.Login, &client.Login{Pin: pin}, named
	r.repeatsJob = who.Login.Issuer == ""
	for _, h := range conn.Managers(who) {
		r.swarm.Managers = append(r.swarm.Managers, h.Address)
	}
	for _, address := range named {
		if !slices.Contains(r.swarm.Managers, address) {
			r.swarm.Managers = append(r.swarm.Managers, address)
		}
	}
	return nil
}

// chooseContext sets the name of the context, and returns an error if the login must not replace it.
func (r *request) chooseContext(cluster id.ID) error {
	if r.name == "" {
		r.name = cmp.Or(r.lastLogin(cluster), defaultName(r.named[0], cluster))
	}
	if err := contextstore.CheckName(r.name); err != nil {
		return iostreams.UsageError("%v", err)
	}
	switch who, err := r.store.Get(r.name); {
	case errors.Is(err, fs.ErrNotExist):
		return r.checkStore()
	case err != nil:
		return iostreams.WithHint(err, "choose another name with --name")
	case isLoginTo(who, cluster):
		r.previous = who.Login
		return r.checkStore()
	}
	return iostreams.WithHint(fmt.Errorf("login: context %s already exists, and is no login to this swarm", r.name), "choose another name with --name, or remove it first: ctl context rm "+r.name)
}

func (r *request) checkStore() error {
	if err := r.store.CheckWritable(); err != nil {
		return iostreams.WithHint(err, "set XDG_CONFIG_HOME to a directory that this user can write")
	}
	return nil
}

func isLoginTo(who *contextstore.Context, cluster id.ID) bool {
	return who.Login != nil && who.Credential.Identity.Cluster == cluster
}

// lastLogin returns the name of a context with a login to the cluster, preferably of the current one, or "".
func (r *request) lastLogin(cluster id.ID) string {
	names, _ := r.store.List() // an unreadable directory fails when the context is checked
	for _, name := range append([]string{r.selected}, names...) {
		if who, err := r.store.Get(name); err == nil && isLoginTo(who, cluster) {
			return name
		}
	}
	return ""
}

func defaultName(manager string, cluster id.ID) string {
	if name := strings.ReplaceAll(rpc.HostOf(manager), ":", "-"); contextstore.CheckName(name) == nil {
		return name
	}
	return cluster.Short()
}
