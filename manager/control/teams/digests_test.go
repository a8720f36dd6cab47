package teams_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const askRegistries = `advisory: "registry-loss" ask_registries: true`

// checkDigests checks the swarm with registries that behave as their names say. It returns the result of registry-loss, and the
// sorted questions, each with its user and teams.
func (w *world) checkDigests(request string) (result *controlv1.SwarmCheck, asked []string) {
	w.Helper()
	var mu sync.Mutex // guards asked
	cfg := w.Config(w.volumes.Call)
	cfg.FindImage = func(ctx context.Context, image reference.Canonical, auth *modelv1.RegistryAuth, withSignatures bool) ([]imagetrust.Signature, error) {
		if withSignatures {
			w.Error("the check has asked for signatures")
		}
		mu.Lock()
		asked = append(asked, fmt.Sprintf("%s %q %v", image.Name(), auth.GetUsername(), rpc.TeamsOf(ctx)))
		mu.Unlock()
		switch registry := reference.Domain(image); registry {
		case "blocked.test":
			<-ctx.Done()
			return nil, ctx.Err()
		case "private.test":
			return nil, phrase.RefusedPull(image.Name(), registry, "the login")
		case "deletes.test":
			return nil, phrase.MissingImage(image.Name(), registry)
		}
		return nil, nil
	}
	s, err := control.New(cfg)
	w.must(s, err)
	resp, err := s.CheckSwarm(w.Ctx(), parse(w.T, &controlv1.CheckSwarmRequest{}, request))
	w.must(resp, err)
	for _, c := range resp.GetChecks() {
		if c.GetName() == "registry-loss" {
			result = c
		}
	}
	slices.Sort(asked)
	return result, asked
}

func (w *world) wantLines(what string, got []string, want ...string) {
	w.Helper()
	if !slices.Equal(got, want) {
		w.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func TestOnlyADigestThatItsRegistryLacksIsAFinding(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		sum := digest.FromString("a build").String()
		for name, image := range map[string]string{
			"web": "deletes.test/web:1@" + sum, "untagged": "deletes.test/web@" + sum, "unpinned": "deletes.test/tag:1",
			"loaded": "deletes.test/loaded:1@" + sum, "kept": "keeps.test/web:1@" + sum, "refused": "private.test/web:1@" + sum,
		} {
			w.must(w.service(w.Server, name, withImage(image)))
		}
		w.must(w.service(w.Server, "login", withImage("keeps.test/web:1@"+sum), `registry_auth {registry: "keeps.test" username: "bee" password: "honey"}`))
		w.reportImages(2, nil, imagekey.Loaded("deletes.test/loaded:1", sum)...)

		result, asked := w.checkDigests(askRegistries)
		var found []string
		for _, x := range result.GetWeaknesses() {
			found = append(found, x.GetCommands()...)
		}
		w.wantLines("commands", found, "ctl service update --image deletes.test/web:TAG untagged", "ctl service update --image deletes.test/web:1 web")
		w.wantLines("not checked", result.GetNotChecked(), "the image of refused at private.test: image private.test/web: registry private.test refuses the login")
		w.wantLines("questions", asked, `deletes.test/web "" []`, `keeps.test/web "" []`, `keeps.test/web "bee" []`, `private.test/web "" []`)

		for _, request := range []string{`advisory: "registry-loss"`, "ask_registries: true"} {
			_, asked = w.checkDigests(request)
			w.wantLines(request, asked)
		}
	})
}

func TestACheckAsksTheRegistryOfATeamOnlyAsTheTeamCould(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", ""))
		w.must(w.service(w.as("shop"), "shop_web", withImage(pinned("keeps.test/web:1"))))
		w.must(w.service(w.Server, "web", withImage(pinned("keeps.test/web:1"))))
		_, asked := w.checkDigests(askRegistries)
		w.wantLines("without rules", asked, `keeps.test/web "" []`, `keeps.test/web "" [shop]`)

		w.must(w.changeTrust(`add {pattern: "example.com/*"}`))
		w.must(w.changeTrust("enforce: true force: true"))
		result, asked := w.checkDigests(askRegistries)
		w.wantLines("with enforced rules", asked, `keeps.test/web "" []`)
		w.wantLines("not checked", result.GetNotChecked(), "the image of shop_web at keeps.test: no rule allows the repository keeps.test/web")
	})
}

func TestTheQuestionsOfACheckAreLimitedInTimeAndNumber(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		create := func(registry string, count int) {
			for i := range count {
				w.must(w.service(w.Server, fmt.Sprint(registry, i), replicas(0), withImage(pinned(fmt.Sprintf("%s.test/web:%d", registry, i)))))
			}
		}
		create("blocked", 40)
		create("deletes", 20)
		begin := time.Now()
		result, _ := w.checkDigests(askRegistries)
		const silent = " and 39 more at blocked.test: no answer within 10s"
		if took := time.Since(begin); took != 10*time.Second || len(result.GetWeaknesses()) != 20 || !strings.HasSuffix(strings.Join(result.GetNotChecked(), ""), silent) {
			w.Errorf("got %d findings and %q after %v, want 20 and %q after 10s", len(result.GetWeaknesses()), result.GetNotChecked(), took, silent)
		}
	})
	inWorld(t, func(w *world) {
		for i := range 201 {
			w.must(w.service(w.Server, fmt.Sprint("web", i), replicas(0), withImage(pinned(fmt.Sprint("keeps.test/web:", i)))))
		}
		if result, asked := w.checkDigests(askRegistries); len(asked) != 200 || !strings.Contains(fmt.Sprint(result.GetNotChecked()), "at most 200 digests") {
			w.Errorf("got %d questions and %q, want 200 and the limit", len(asked), result.GetNotChecked())
		}
	})
}

func TestExplainProposesTheTagOfAMissingDigestUnlessTheImageWasLoaded(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		const image = "deletes.test/web:1"
		w.must(w.service(w.Server, "web", replicas(1), withImage(pinned(image))))
		w.Settle(swarmtest.Ends(taskstate.Rejected, phrase.MissingImage(pinned(image), "deletes.test").Error()))
		want := func(command, evidence string) {
			w.Helper()
			resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "web.1"})
			w.must(resp, err)
			if got := resp.GetFindings()[0]; got.GetCommand() != command || !strings.Contains(fmt.Sprint(got.GetEvidence()), evidence) {
				w.Errorf("got %v, want the command %q and the evidence %q", got, command, evidence)
			}
		}
		want("ctl service update --image "+image+" web", "after its tag has moved")
		w.reportImages(2, nil, imagekey.Loaded(image, digest.FromString(image).String())...)
		want("ctl service update --image IMAGE web", "ctl image load")
	})
}
