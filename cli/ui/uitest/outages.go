package uitest

import (
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Leaderless returns the shop 40 s after seven minutes without a leader. w01 was lost in that time, and is still down. w02 is back.
func Leaderless() *Swarm {
	const elected = 40 * time.Second
	s := Healthy()
	s.Event(Ago(elected), "node", "leader", "m3", "", "leaderless", "7m0s")
	s.Lose("w01", elected)
	s.Replace("shop_api", 1, "w04", taskstate.Running, Ago(elected-12*time.Second))
	s.NodeFailures = []*modelv1.NodeFailure{
		{Meta: &modelv1.Meta{CreatedAt: Ago(elected - 11*time.Second)}, Node: ID("w02"), Name: "w02", LostAt: Ago(elected), BackAt: Ago(time.Second), Tasks: 2, ReplacedAt: Ago(elected - 12*time.Second)},
		{Meta: &modelv1.Meta{CreatedAt: Ago(elected - 10*time.Second)}, Node: ID("w01"), Name: "w01", LostAt: Ago(elected)},
	}
	return s
}

// OutOfContact returns the shop of which only the manager m2 has been left for six minutes.
func OutOfContact() *Swarm {
	s := NoAnswer()
	s.Managers[1].Err = rpc.RefuseOutOfContact(6*time.Minute, 5*time.Minute)
	return s
}

// RemovedUser returns the shop for a user whom an admin has removed.
func RemovedUser() *Swarm {
	s := Healthy()
	for _, m := range s.Managers {
		m.Err = rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "user ops was removed from the swarm"), "ask an admin to create the user again")
	}
	return s
}
