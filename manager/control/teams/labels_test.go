package teams_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const unreadableKey = "traefik.http.middlewares.shop-h.headers.customrequestheaders.X-Env]"

func withLabel(key, value string) string {
	return fmt.Sprintf("spec {labels {key: %q value: %q}}", key, value)
}

func TestOnlyLabelsThatTraefikCannotReadAreRefused(t *testing.T) {
	t.Parallel()
	const middleware = "traefik.http.middlewares.shop-h."
	const header = middleware + "headers.customrequestheaders."
	for settings, refused := range map[string]bool{
		withLabel(unreadableKey, "prod"): true,
		withLabel(header+"[0]", "a"):     true,
		withLabel(header+".X", "a"):      true,
		withLabel("traefik.http.services.shop.loadbalancer.sticky.cookie].name", "a"): true,
		withLabel(middleware+"ratelimit.average", "9223372037"):                       true,
		fmt.Sprintf("template {container {labels {key: %q}}}", unreadableKey):         true,
		withLabel(header+"X-$odd!~", "]"):                                             false,
		withLabel(header+"X[0]", "a"):                                                 false,
		withLabel(middleware+"ratelimit.average", "9223372036"):                       false,
		withLabel("com.example..a]", "a"):                                             false,
	} {
		w := newWorld(t)
		w.must(w.team("shop", ""))
		if _, err := w.service(w.as("shop"), "shop_web", onWorkers, settings); (err != nil) != refused || refused && !strings.Contains(err.Error(), "Traefik cannot read") {
			t.Errorf("%s: got %v, want refused: %v", settings, err, refused)
		}
	}
}

func TestAServiceWithAStoredUnreadableLabelCanBeUpdatedAndIsAFinding(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.service(w.Server, "shop_web", onWorkers, withLabel(unreadableKey, "prod")))
	w.must(w.team("shop", ""))
	w.must(nil, w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ }))
	w.wantWeaknesses("team-labels", fmt.Sprintf("shop_web: it has the label %s, which Traefik cannot read (a part of the key ends with ] and has no [) "+
		"[ctl service update --label-rm '%[1]s' shop_web]", unreadableKey))
	err := w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) { r.Spec.Labels[unreadableKey+"]"] = "a" })
	w.WantRefusal(err, errdefs.IsPermissionDenied, "Traefik cannot read", "change the settings")
}

func TestAllowancesForTraefikShareNothingOfATeam(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const allow = `allow: ["middleware=https-redirect", "label=traefik.http.services.shop.loadbalancer.healthcheck.path"]`
	change, err := w.team("shop", allow)
	w.must(change, err)
	w.wantWarnings(change.GetWarnings(), "team shop chooses the value")
	_, err = w.team("https", "")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "which team https can change", "")
}

func TestADryRunNamesThePlaceOfEachSettingThatNoAdminCanAllow(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	resp, err := w.as("shop").TryChanges(w.Ctx(), parse(t, &controlv1.TryChangesRequest{}, `changes {create_service {networks {ref: "isolated"}
		spec {name: "shop_web" labels [{key: "traefik.http.routers.web.TLS"}, {key: "traefik.http.routers.web.priority"}]}
		template {container {image: "nginx" cap_add: "NET_ADMIN" oom_score_adj: -1}}}}`))
	w.must(resp, err)
	var got []string
	for _, r := range resp.GetRefusals() {
		got = append(got, strings.Join(r.GetKeys(), " "))
	}
	if want := []string{"", "deploy labels traefik.http.routers.web.TLS", "deploy labels traefik.http.routers.web.priority", "oom_score_adj"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want refusals at %q", resp, want)
	}
}

func TestAnAllowedLabelForAFileOrAnAddressIsAFinding(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"middlewares.shop.basicauth.usersfile", "middlewares.shop.forwardauth.address", "services.shop.loadbalancer.server.url"} {
		w, entry := newWorld(t), "label=traefik.http."+key
		w.must(w.team("shop", fmt.Sprintf(`allow: [%q, "label=traefik.http.routers.shop.priority"]`, entry)))
		w.wantWeaknesses("team-labels", "shop: it may use "+entry+" [ctl team update --allow-rm "+entry+" shop]")
	}
}
