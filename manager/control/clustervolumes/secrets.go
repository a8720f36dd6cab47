package clustervolumes

import (
	"bytes"
	"cmp"
	"slices"
	"unicode/utf8"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxSecretBytes is CSI's limit for the secrets of a call. A larger secret is refused.
	maxSecretBytes = 4 << 10
	// maxTotalSecretBytes limits all secrets of a volume, so that the attachments of a node fit into one message. More is refused.
	maxTotalSecretBytes = 8 << 10
)

// resolveSecrets completes and sorts the secrets of spec. The transaction then depends on them.
func (s *Server) resolveSecrets(tx *store.Tx, spec *modelv1.ClusterVolumeSpec) error {
	for _, secret := range spec.GetSecrets() {
		ref := secret.GetName()
		if len(secret.GetSecret()) > 0 {
			ref = id.Of(secret.GetSecret()).String()
		}
		f, err := s.cfg.FindSecret(tx.Snapshot, ref)
		if err == nil {
			err = checkSecret(tx.Snapshot, f)
		}
		if err != nil {
			return err
		}
		secret.Secret, secret.Name = f.GetId(), f.GetSpec().GetName()
		tx.Expect(store.KindSecret, f.GetId(), f.GetMeta().GetVersion())
	}
	slices.SortFunc(spec.GetSecrets(), func(a, b *modelv1.VolumeSecret) int { return cmp.Compare(a.GetKey(), b.GetKey()) })
	return checkSecretsTotal(tx.Snapshot, spec, nil, nil)
}

// checkSecretsTotal counts the larger version of each secret. data is the next version of the one with the id rotated.
func checkSecretsTotal(snap *store.Snapshot, spec *modelv1.ClusterVolumeSpec, rotated, data []byte) error {
	total := 0
	for _, s := range spec.GetSecrets() {
		f, next := snap.File(id.Of(s.GetSecret())), data
		if !bytes.Equal(s.GetSecret(), rotated) {
			next = snap.File(id.Of(f.GetRotation().GetNext())).GetData()
		}
		total += max(len(f.GetData()), len(next))
	}
	if total > maxTotalSecretBytes {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "the secrets of volume %s would take %d bytes: at most %d", spec.GetName(), total, maxTotalSecretBytes)
	}
	return nil
}

func checkSecret(snap *store.Snapshot, f *modelv1.File) error {
	const hint = "create another one: ctl secret create NAME FILE"
	name := f.GetSpec().GetName()
	switch team := snap.TeamOf(name); {
	case f.GetRemoving():
		return rpc.Errorf(errdefs.ErrNotFound, "secret %s was removed", name)
	case team != nil: // some drivers read servers and mount options from their secrets
		return refuse(hint, "team %s could change secret %s, and so the calls of the driver", team.GetSpec().GetName(), name)
	case backupspec.IsSwarmLogin(snap.Cluster(), f):
		return refuse(hint, "secret %s is the login for the backups of the swarm, so no driver can use it", name)
	case f.GetSpec().GetTemplateDriver() != "":
		return refuse(hint, "secret %s is a template, which only a task can fill in", name)
	}
	next := snap.File(id.Of(f.GetRotation().GetNext()))
	return cmp.Or(checkSecretData(name, f.GetData()), checkSecretData(name, next.GetData()))
}

// checkSecretData returns an error if no call of a driver can carry the data of the secret with a name.
func checkSecretData(name string, data []byte) error {
	if len(data) > maxSecretBytes || !utf8.Valid(data) {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "secret %s: a CSI driver takes only UTF-8 text of at most %d bytes", name, maxSecretBytes)
	}
	return nil
}

// UserOfSecret returns a cluster volume that has the secret with the id, or nil.
func UserOfSecret(snap *store.Snapshot, secret []byte) *modelv1.ClusterVolume {
	for v := range snap.ClusterVolumes() {
		if slices.ContainsFunc(v.GetSpec().GetSecrets(), func(s *modelv1.VolumeSecret) bool { return bytes.Equal(s.GetSecret(), secret) }) {
			return v
		}
	}
	return nil
}

// CheckRotation returns an error if a cluster volume has the secret f, and cannot use data as its next version.
func CheckRotation(snap *store.Snapshot, f *modelv1.File, data []byte) error {
	if UserOfSecret(snap, f.GetId()) == nil {
		return nil
	}
	err := checkSecretData(f.GetSpec().GetName(), data)
	for v := range snap.ClusterVolumes() {
		err = cmp.Or(err, checkSecretsTotal(snap, v.GetSpec(), f.GetId(), data))
	}
	return err
}

// CheckSecretRemoval returns an error if a cluster volume has the secret.
func CheckSecretRemoval(snap *store.Snapshot, f *modelv1.File) error {
	if name := UserOfSecret(snap, f.GetId()).GetSpec().GetName(); name != "" {
		return refuse("give the volume another one: ctl volume update --secret KEY:SECRET "+name, "secret %s is in use by volume %s", f.GetSpec().GetName(), name)
	}
	return nil
}

// CheckSecretDeployment returns an error if a cluster volume has the secret. Only a rotation gives a volume another version.
func CheckSecretDeployment(snap *store.Snapshot, f *modelv1.File) error {
	secret := f.GetSpec().GetName()
	if name := UserOfSecret(snap, f.GetId()).GetSpec().GetName(); name != "" {
		return refuse("replace its data first with: ctl secret rotate "+secret+" FILE", "a deployment cannot change secret %s, because volume %s uses it", secret, name)
	}
	return nil
}

// ReplaceSecret gives v the version of a secret with the id to, in place of the one with the id from.
func ReplaceSecret(tx *store.Tx, v *modelv1.ClusterVolume, from, to []byte) error {
	v = proto.CloneOf(v)
	for _, s := range v.GetSpec().GetSecrets() {
		if bytes.Equal(s.GetSecret(), from) {
			s.Secret = to
		}
	}
	return tx.PutClusterVolume(v)
}
