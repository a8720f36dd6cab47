package teams_test

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestATeamGetsShortCertificatesWithItsOwnNames(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", `allow: "network=front"`))
	w.must(w.service(w.as("shop"), "shop_web", `template {identity {}} networks {ref: "front" aliases: ["bank_db", "web", "shop_front"]}`))
	if got := strings.Join(w.View("shop_web").GetIdentity().GetDnsNames(), " "); got != "shop_web tasks.shop_web shop_front tasks.shop_front" {
		t.Errorf("the certificate has the names %s", got)
	}
	shown, err := w.as("shop").GetCluster(w.Ctx(), &controlv1.GetClusterRequest{})
	if roots := shown.GetCluster().GetServiceCa().GetRoots(); err != nil || len(roots) != 1 || len(roots[0].GetPrivateKey()) > 0 {
		t.Errorf("the team sees no root, or its key (%v)", err)
	}
	const forADay = `template {identity {expiry: 86400000000000}}`
	_, err = w.service(w.as("shop"), "shop_old", forADay)
	w.WantRefusal(err, errdefs.IsPermissionDenied, "a lifetime of its own", "--allow identity=expiry")
	w.must(w.updateTeam("shop", `allow: ["network=front", "identity=expiry"]`))
	w.must(w.service(w.as("shop"), "shop_old", forADay))
}
