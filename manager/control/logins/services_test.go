package logins

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/keys/servicekeys"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnImmediateRotationEndsTheLoginsOfServicesAndRefusesTheFormerKey(t *testing.T) {
	inWorld(t, func(w *world) {
		w.want(servicekeys.Ensure(w.Ctx(), w.DB), "")
		c := w.Snapshot().Cluster()
		who := serviceca.Subject{Names: serviceca.NamesOf(c, "web", nil, nil), Task: id.New()}
		w.allow(&modelv1.IssuerSpec{Name: "ci", Url: identityspec.TokenIssuer(c), Reusable: true}, who.Names.GetSpiffeId())
		signer, err := serviceca.NewSigner(c.GetServiceCa())
		w.want(err, "")
		token, err := signer.Token(who, identityspec.TokenIssuer(c), []string{ca.JobAudience(swarmtest.Num(200))}, time.Now(), time.Hour)
		w.want(err, "")
		w.want(w.send("host", token.Text), "")

		keys, err := serviceca.NewKeys(time.Now())
		w.want(err, "")
		_, err = w.DB.Update(w.Ctx(), nil, func(tx *store.Tx) error { return servicekeys.Rotate(tx, keys, true) })
		w.want(err, "")
		w.want(w.server.EndExpiredLogins(w.Ctx()), "")
		if left, err := w.Snapshot().CountLogins(), w.send("host", token.Text); left != 0 || err == nil {
			w.Errorf("%d logins are left; a new one with the former key: %v", left, err)
		}
	})
}

func TestTheIssuerOfTheServicesStoresNoCopyOfTheirKeys(t *testing.T) {
	inWorld(t, func(w *world) {
		w.want(servicekeys.Ensure(w.Ctx(), w.DB), "")
		c := w.Snapshot().Cluster()
		keys, err := serviceca.KeySet(serviceca.Bundle(c), serviceca.ForOpenID, time.Now())
		w.want(err, "")
		spec := &modelv1.IssuerSpec{Name: "ci", Url: identityspec.TokenIssuer(c)}
		withKeys := proto.CloneOf(spec)
		withKeys.Keys = keys
		_, err = w.server.CreateIssuer(w.Ctx(), &controlv1.CreateIssuerRequest{RequestId: swarmtest.NewRequestID(), Spec: withKeys})
		w.want(err, "stands for the services")
		w.allow(spec, "web")
		_, err = w.server.UpdateIssuer(w.Ctx(), &controlv1.UpdateIssuerRequest{RequestId: swarmtest.NewRequestID(), Ref: "ci", Spec: withKeys})
		w.want(err, "stands for the services")
	})
}

func TestTheTokensOfServicesCannotTakeTheURLOfAnIssuer(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec(), "job")
		next := &modelv1.Cluster{Spec: &modelv1.ClusterSpec{ServiceCerts: &modelv1.ServiceCertSettings{TokenIssuer: w.provider.URL}}}
		w.want(CheckOwnIssuer(w.Snapshot(), next), "is the URL of issuer")
	})
}
