package control

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// updateUnlockKey sets or removes the unlock key of c, as its spec demands. The caller must own
// c. When autolock is turned on, the data keys must be replaced as well: the disks have
// stored them with an unencrypted KEK.
func updateUnlockKey(c *modelv1.Cluster, newKey sealed.Secret) {
	switch has := len(c.GetUnlockKey()) > 0; {
	case c.GetSpec().GetAutolock() && !has:
		c.UnlockKey, c.UnlockNumber = newKey.Reveal(), c.GetUnlockNumber()+1
		store.MarkKeysStale(c, "autolock was turned on")
	case !c.GetSpec().GetAutolock() && has:
		c.UnlockKey, c.UnlockNumber = nil, c.GetUnlockNumber()+1
	}
}

// errAutolockOff returns the error for a cluster without an unlock key. If managers still have a lock, the hint names them.
func errAutolockOff(snap *store.Snapshot) error {
	hint := "enable it with: ctl swarm update --autolock=true"
	if c := snap.Cluster(); c.GetUnlockNumber() > 0 {
		if locked := outdatedUnlockKeys(snap, c); len(locked) > 0 {
			hint = "these managers still open with the former key, which the swarm cannot show: " + strings.Join(locked, ", ") +
				"; keep that key until this list is empty. A manager that runs and is not locked leaves the list by itself"
			if len(locked) < countManagers(snap) { // otherwise this advice could end the swarm
				hint += `. If one is locked and the key is lost, run "ctl swarm leave --force" there, remove the node and join it again`
			}
		}
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "autolock is off: the swarm has no unlock key"), hint)
}

// countManagers returns the number of members that have keys, which a witness does not.
func countManagers(snap *store.Snapshot) (n int) {
	for m := range snap.Members() {
		if !store.IsWitness(m) {
			n++
		}
	}
	return n
}

// GetUnlockKey returns the unlock key, and the managers that do not use it yet.
func (s *Server) GetUnlockKey(context.Context, *controlv1.GetUnlockKeyRequest) (*controlv1.GetUnlockKeyResponse, error) {
	snap := s.snapshot()
	c, err := cluster(snap)
	if err != nil {
		return nil, err
	}
	if len(c.GetUnlockKey()) == 0 {
		return nil, errAutolockOff(snap)
	}
	resp := &controlv1.GetUnlockKeyResponse{UnlockKey: formatUnlockKey(c), Number: c.GetUnlockNumber(), Behind: outdatedUnlockKeys(snap, c)}
	resp.Unsaved, resp.Outdated = unsavedUnlockKeys(snap, c)
	return resp, nil
}

// unsavedUnlockKeys returns the managers that have not saved the current unlock key, by name. If any manager has a save command,
// a manager without one counts too, because the operator has probably forgotten its flags. outdated has the other managers
// whose unlock command prints a different key.
func unsavedUnlockKeys(snap *store.Snapshot, c *modelv1.Cluster) (out, outdated []*controlv1.UnsavedUnlockKey) {
	var managers []*modelv1.Node
	for m := range snap.Members() {
		if !store.IsWitness(m) {
			managers = append(managers, snap.Node(id.Of(m.GetNode())))
		}
	}
	anySaves := slices.ContainsFunc(managers, nodefault.HasSaveCommand)
	for _, n := range managers {
		fault, unsaved := nodefault.UnsavedUnlockKey(n, c.GetUnlockNumber())
		if anySaves && !nodefault.HasSaveCommand(n) {
			fault, unsaved = "its daemon has no --unlock-save-command, although another manager has one", true
		}
		if unsaved {
			out = append(out, &controlv1.UnsavedUnlockKey{Manager: display.NodeName(n), Fault: fault})
		} else if fault := nodefault.UnlockKeyFault(n); fault != "" {
			outdated = append(outdated, &controlv1.UnsavedUnlockKey{Manager: display.NodeName(n), Fault: fault})
		}
	}
	byName := func(a, b *controlv1.UnsavedUnlockKey) int { return strings.Compare(a.GetManager(), b.GetManager()) }
	slices.SortFunc(out, byName)
	slices.SortFunc(outdated, byName)
	return out, outdated
}

// RotateUnlockKey replaces the unlock key. Each manager encrypts its keys with the new
// one when it applies the entry. A manager that is down does so when it returns.
func (s *Server) RotateUnlockKey(ctx context.Context, msg *controlv1.RotateUnlockKeyRequest) (*controlv1.RotateUnlockKeyResponse, error) {
	key, err := nextUnlockKey(msg)
	if err != nil {
		return nil, err
	}
	noObject := func(*store.Snapshot) (id.ID, error) { return id.ID{}, nil }
	_, err = s.change(ctx, msg, noObject, func(tx *store.Tx, _ id.ID) error {
		c, err := cluster(tx.Snapshot)
		if err != nil {
			return err
		}
		if len(c.GetUnlockKey()) == 0 {
			return errAutolockOff(tx.Snapshot)
		}
		if err := checkStoredKey(tx.Snapshot, c, msg); err != nil {
			return err
		}
		c = proto.CloneOf(c)
		c.UnlockKey, c.UnlockNumber = key.Reveal(), c.GetUnlockNumber()+1
		return tx.PutCluster(c)
	})
	if err != nil {
		return nil, err
	}
	c := s.snapshot().Cluster()
	return &controlv1.RotateUnlockKeyResponse{UnlockKey: formatUnlockKey(c), Number: c.GetUnlockNumber()}, nil
}

// checkStoredKey returns an error if a request brings its own key, and the job's place may lack that or the key of a manager.
func checkStoredKey(snap *store.Snapshot, c *modelv1.Cluster, msg *controlv1.RotateUnlockKeyRequest) error {
	switch held := c.GetUnlockKeyReservation(); {
	case msg.GetUnlockKey() == "":
		return nil
	case held == nil || !bytes.Equal(held.GetJob(), msg.GetJob()):
		return errOvertaken()
	case c.GetUnlockNumber() != msg.GetReplaces() || len(outdatedUnlockKeys(snap, c)) > 0:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the unlock key is not rotated, because not all managers use key %d any more", msg.GetReplaces()), "run the command again")
	}
	return nil
}

func errOvertaken() error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "this run was too slow, and another one has taken over the unlock key"), "check the result of that run")
}

// ReserveUnlockKey takes, extends or releases the reservation of a job. A repeated request does no harm.
func (s *Server) ReserveUnlockKey(ctx context.Context, msg *controlv1.ReserveUnlockKeyRequest) (*controlv1.ReserveUnlockKeyResponse, error) {
	if len(msg.GetJob()) != id.Size {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "id of the job has %d bytes: want %d", len(msg.GetJob()), id.Size)
	}
	_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		c, err := cluster(tx.Snapshot)
		if err != nil {
			return err
		}
		next, err := nextReservation(c.GetUnlockKeyReservation(), msg, now(tx.Base()))
		if err != nil || proto.Equal(next, c.GetUnlockKeyReservation()) {
			return err
		}
		c = proto.CloneOf(c)
		c.UnlockKeyReservation = next
		return tx.PutCluster(c)
	})
	return &controlv1.ReserveUnlockKeyResponse{}, err
}

// nextReservation returns the reservation after a request at the log time at, or nil for none.
func nextReservation(held *modelv1.UnlockKeyReservation, msg *controlv1.ReserveUnlockKeyRequest, at int64) (*modelv1.UnlockKeyReservation, error) {
	own := bytes.Equal(held.GetJob(), msg.GetJob())
	switch msg.GetAction() {
	case controlv1.ReservationAction_RESERVATION_ACTION_TAKE:
		if !own && at < held.GetUntil() {
			return nil, rpc.Errorf(errdefs.ErrAborted, "another run has reserved the unlock key for at most %v", time.Duration(held.GetUntil()-at).Round(time.Second))
		}
	case controlv1.ReservationAction_RESERVATION_ACTION_EXTEND:
		if !own {
			return nil, errOvertaken()
		}
	case controlv1.ReservationAction_RESERVATION_ACTION_RELEASE:
		if !own {
			return held, nil
		}
		return nil, nil
	default:
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "action: want take, extend or release")
	}
	return &modelv1.UnlockKeyReservation{Job: msg.GetJob(), Until: at + int64(clusterspec.UnlockKeyReservation)}, nil
}

// nextUnlockKey returns the key of a request, or a new one. A caller who may rotate the key may also read it.
func nextUnlockKey(msg *controlv1.RotateUnlockKeyRequest) (sealed.Secret, error) {
	if msg.GetUnlockKey() == "" {
		return sealed.NewUnlockKey(), nil
	}
	key, err := sealed.ParseUnlockKey(sealed.NewSecret([]byte(msg.GetUnlockKey())))
	if err != nil {
		return key, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
	}
	return key, nil
}

func formatUnlockKey(c *modelv1.Cluster) string {
	return string(sealed.FormatUnlockKey(sealed.NewSecret(c.GetUnlockKey())).Reveal())
}

// outdatedUnlockKeys returns the names of the managers that have not reported the current
// unlock key.
func outdatedUnlockKeys(snap *store.Snapshot, c *modelv1.Cluster) []string {
	locked := map[string]uint64{}
	for _, h := range c.GetKeyHolders() {
		locked[string(h.GetNode())] = h.GetLocked()
	}
	var out []string
	for m := range snap.Members() {
		if locked[string(m.GetNode())] == c.GetUnlockNumber() || store.IsWitness(m) {
			continue
		}
		node := id.Of(m.GetNode())
		name := snap.Node(node).GetDescription().GetHostname()
		if name == "" {
			name = node.Short()
		}
		out = append(out, name)
	}
	slices.Sort(out)
	return out
}
