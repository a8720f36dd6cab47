package server

import (
	"cmp"
	"encoding/hex"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// changes returns the changes since the last call.
func (s *site) changes() (sent []proto.Message) {
	s.swarm.Edit(func(s *uitest.Swarm) { sent, s.Changes = s.Changes, nil })
	return sent
}

func TestEachActionSendsItsChangeWithTheIDAndVersionOfItsForm(t *testing.T) {
	web, w01, old := formatter.ID(uitest.ID("shop_web")), formatter.ID(uitest.ID("w01")), formatter.ID(uitest.ID("old"))
	was := uitest.Failing().Service("shop_web")
	scaled, forced := proto.CloneOf(was.GetService().GetSpec()), proto.CloneOf(was.GetTemplate())
	scaled.GetReplicated().Replicas, forced.Force = 15, 1
	withOldNode := func() *uitest.Swarm {
		s := uitest.Failing()
		s.AddNode("old").Node.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN
		s.Lose("old", time.Hour)
		return s
	}
	serve(t, withOldNode, func(s *site) {
		if page := s.get("/nodes/w01/remove"); !strings.Contains(page, "This does not apply now.") {
			t.Errorf("the removal of a ready node is offered:\n%s", page)
		}
		for _, c := range []struct {
			path, back string
			typed      []string
			want       proto.Message
		}{
			{"/services/shop_web/scale", "/services/shop_web", []string{"number", "15"}, &controlv1.UpdateServiceRequest{Ref: web, Version: 42, Spec: scaled}},
			{"/services/shop_web/restart", "/services/shop_web", nil, &controlv1.UpdateServiceRequest{Ref: web, Version: 42, Spec: was.GetService().GetSpec(), Template: forced}},
			{"/services/shop_web/rollback", "/services/shop_web", nil, &controlv1.UpdateServiceRequest{Ref: web, Version: 42, Rollback: true}},
			{"/services/shop_web/remove", "/", []string{"name", "shop_web"}, &controlv1.RemoveServiceRequest{Ref: web}},
			{"/nodes/w01/drain", "/nodes/w01", nil, &controlv1.UpdateNodeRequest{
				Ref: w01, Version: 7, Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum(), Deadline: new(int64(2 * time.Minute))}},
			{"/nodes/w01/pause", "/nodes/w01", nil, &controlv1.UpdateNodeRequest{Ref: w01, Version: 7, Availability: modelv1.Availability_AVAILABILITY_PAUSE.Enum()}},
			{"/nodes/old/activate", "/nodes/old", nil, &controlv1.UpdateNodeRequest{Ref: old, Version: 7, Availability: modelv1.Availability_AVAILABILITY_ACTIVE.Enum()}},
			{"/nodes/old/remove", "/", []string{"name", "old"}, &controlv1.RemoveNodeRequest{Ref: old}},
			{"/balance", "/nodes", nil, &controlv1.BalanceServicesRequest{MaxMoves: 1}},
		} {
			form := s.fill(c.path, c.typed...)
			id, _ := hex.DecodeString(form.Get("request"))
			c.want.ProtoReflect().Set(c.want.ProtoReflect().Descriptor().Fields().ByName("request_id"), protoreflect.ValueOfBytes(id))
			w := s.post(c.path, form)
			if got := s.changes(); w.Code != http.StatusSeeOther || w.Header().Get("Location") != c.back || len(got) != 1 || !proto.Equal(got[0], c.want) {
				t.Errorf("%s: got status %d, headers %v and %v; want a redirect to %s and %v", c.path, w.Code, w.Header(), got, c.back, c.want)
			}
		}
	})
}

// The managers refuse a request id that comes again with another request.
func TestADoubleClickSendsTheSameRequestTwice(t *testing.T) {
	serve(t, uitest.Failing, func(s *site) {
		for _, action := range []string{"scale", "restart", "rollback"} {
			path := "/services/shop_web/" + action
			form := s.fill(path)
			s.post(path, form)
			first := s.changes()[0].(*controlv1.UpdateServiceRequest)
			s.swarm.Edit(func(s *uitest.Swarm) {
				v := s.Service("shop_web")
				v.Template = cmp.Or(first.GetTemplate(), v.GetTemplate())
				v.Service.Meta.Version++
			})
			if s.post(path, form); !proto.Equal(s.changes()[0], first) {
				t.Errorf("%s: the second request differs from the first", action)
			}
		}
	})
}

func TestAWrongFormChangesNothing(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		for _, c := range []struct{ action, field, value, want string }{
			{"remove", "name", "web", "the name that you typed is not shop_web"},
			{"scale", "number", "-1", "is no whole number"},
			{"scale", "number", "", "is no whole number"},
			{"scale", "request", "00", "the form is incomplete"},
			{"scale", "version", "", "the form is incomplete"},
			{"scale", "other", strings.Repeat("x", maxForm), "too large"},
		} {
			path := "/services/shop_web/" + c.action
			w := s.post(path, s.fill(path, c.field, c.value))
			if sent := s.changes(); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), c.want) || len(sent) > 0 {
				t.Errorf("%s with %s=%.20s: got status %d and the changes %v, want 400 and %q", c.action, c.field, c.value, w.Code, sent, c.want)
			}
		}
	})
}

func TestAConflictSaysSoAndOffersTheNewVersion(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		const path = "/services/shop_web/restart"
		form := s.fill(path)
		s.swarm.Edit(func(s *uitest.Swarm) {
			s.Service("shop_web").Service.Meta.Version, s.Refusal = 43, rpc.Errorf(errdefs.ErrConflict, "out of date")
			s.Event(uitest.Ago(0), "service", "update", "shop_web", "")
		})
		time.Sleep(time.Second)
		w := s.post(path, form)
		if sent := s.changes()[0].(*controlv1.UpdateServiceRequest); sent.GetVersion() != 42 {
			t.Errorf("got version %d, want that of the form", sent.GetVersion())
		}
		page := w.Body.String()
		if w.Code != http.StatusConflict || !strings.Contains(page, "has changed since") || !strings.Contains(page, `value="43"`) || strings.Contains(page, form.Get("request")) {
			t.Errorf("got status %d and\n%s\nwant a conflict, and a new form for version 43", w.Code, mainElement.FindString(page))
		}
	})
}

func TestARoleGetsOnlyItsActions(t *testing.T) {
	buttons := regexp.MustCompile(`data-dialog>([\w ]+)<`)
	for role, want := range map[modelv1.UserRole][]string{
		modelv1.UserRole_USER_ROLE_VIEWER:   nil,
		modelv1.UserRole_USER_ROLE_OPERATOR: {"Scale", "Restart", "Remove", "Balance"},
		modelv1.UserRole_USER_ROLE_ADMIN:    {"Scale", "Restart", "Remove", "Drain", "Pause", "Balance"},
	} {
		serve(t, uitest.Healthy, func(s *site) {
			forms := map[string]url.Values{"/services/shop_web/scale": nil, "/nodes/w01/drain": nil, "/balance": nil}
			for path := range forms {
				forms[path] = s.fill(path)
			}
			s.Viewer.Role = role
			var got []string
			for _, m := range buttons.FindAllStringSubmatch(s.get("/services/shop_web")+s.get("/nodes/w01")+s.get("/nodes"), -1) {
				got = append(got, m[1])
			}
			if !slices.Equal(got, want) {
				t.Errorf("%v: got the buttons %q, want %q", role, got, want)
			}
			for path, form := range forms {
				may := slices.Contains(want, formatter.Title(path[strings.LastIndex(path, "/")+1:]))
				if code, sent := s.post(path, form).Code, s.changes(); (code != http.StatusForbidden) != may || (len(sent) > 0) != may {
					t.Errorf("%v, %s: got status %d and the changes %v", role, path, code, sent)
				}
			}
		})
	}
}

func FuzzForm(f *testing.F) {
	f.Add("request=000102030405060708090a0b0c0d0e0f&version=42&number=3")
	f.Fuzz(func(t *testing.T, body string) {
		values, _ := url.ParseQuery(body)
		if form, err := parseForm(values); err == nil && len(form.RequestID) != 16 {
			t.Errorf("%q gives %v", body, form)
		}
	})
}

func TestAFormShowsWhatTheManagersWouldDo(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		if page := s.get("/services/shop_web/scale?number=40"); !strings.Contains(page, "shop_web.40 waits") || !strings.Contains(page, "scale shop_web=40") {
			t.Errorf("the form for 40 tasks lacks their preview:\n%s", page)
		}
		const guess, known = "if there is room", "shop_web.3 starts on w02."
		if page := s.get("/nodes/w01/drain"); !strings.Contains(page, guess) {
			t.Errorf("with an older manager, the form lacks %q:\n%s", guess, page)
		}
		s.swarm.Edit(func(s *uitest.Swarm) { s.NodeEffects = []*controlv1.Effect{{Text: known}} })
		if page := s.get("/nodes/w01/drain"); strings.Contains(page, guess) || !strings.Contains(page, known) {
			t.Errorf("the form lacks %q, or still guesses:\n%s", known, page)
		}
		s.swarm.Edit(func(s *uitest.Swarm) { s.NodeRefusals = []string{"service shop_web needs its task"} })
		if page, want := s.get("/nodes/w01/drain"), "The managers will refuse this: service shop_web needs its task."; !strings.Contains(page, want) {
			t.Errorf("the form lacks %q:\n%s", want, page)
		}
		if got := s.changes(); len(got) > 0 {
			t.Errorf("the forms have made the changes %v", got)
		}
	})
}

func TestADrainSaysWhichDataStaysBehind(t *testing.T) {
	serve(t, uitest.Crowded, func(s *site) {
		const want = "The data in volume shop_data stays on m1. If shop_db.1 starts on another node, it starts without that data."
		s.wantOnPage("/nodes/m1/drain", want, "shop_db.1 starts on w02.")
		if page := s.get("/nodes/m1/pause") + s.get("/nodes/w01/drain"); strings.Contains(page, "The data in") {
			t.Errorf("a change that moves no task with data warns of it:\n%s", page)
		}
		s.swarm.Edit(func(s *uitest.Swarm) { s.NodeEffects = nil })
		s.wantOnPage("/nodes/m1/drain", want, "this list can be incomplete")
	})
}

func TestTheDialogOfARollbackDescribesWhatTheManagerAnnounces(t *testing.T) {
	release := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "registry.example/shop/web:4.17.0"}, Secrets: []*modelv1.FileReference{{Name: "key"}}}
	for want, rollback := range map[string]*controlv1.RollbackView{
		"to registry.example/shop/web:4.17.0":    {Template: release},
		"rotated keep their new data":            {Template: release},
		"cancels the rotation of secret key":     {Template: release, Rotations: []string{"secret key"}},
		"version 0.4 does not show that release": nil,
	} {
		serve(t, func() *uitest.Swarm {
			s := uitest.Crowded()
			web := s.Service("shop_web")
			web.Rollback, web.Service.PreviousRelease = rollback, 99
			return s
		}, func(s *site) { s.wantOnPage("/services/shop_web/rollback", want) })
	}
}

func TestADialogNamesWhatReturnsStaysAndCloses(t *testing.T) {
	serve(t, uitest.Crowded, func(s *site) {
		s.wantOnPage("/services/shop_web/rollback", "from registry.example/shop/web:4.18.2 to registry.example/shop/web:4.18.1",
			"previous values: variable MODE.", "The published ports stay open", "5353")
		s.wantOnPage("/services/shop_web/remove", "Its ports close", "9000", "the logs of its tasks are deleted")
		s.wantOnPage("/services/shop_db/restart", "1 task is replaced.", "It stops before the new one starts.")
		if page := s.get("/services/shop_idle/restart"); !strings.Contains(page, "No task is replaced.") || strings.Contains(page, "before the new") {
			t.Errorf("the restart of no tasks has a pace:\n%s", page)
		}
	})
}

func TestAWarningKeepsTheCaseOfAName(t *testing.T) {
	serve(t, uitest.Crowded, func(s *site) {
		s.wantTexts("the outcome", s.post("/nodes/w01/drain", s.fill("/nodes/w01/drain")).Body.String(), "pg.1 has no other node")
	})
}

func TestTheRemovalOfANodeWarnsOfFloatingAddressesIfThereAreSome(t *testing.T) {
	for _, addresses := range [][]*modelv1.FloatingAddress{nil, {{Address: "192.0.2.9"}}} {
		serve(t, func() *uitest.Swarm {
			s := uitest.Storage()
			s.FloatingAddresses = addresses
			return s
		}, func(s *site) {
			if got := strings.Contains(s.get("/nodes/w09/remove"), "its last candidate"); got != (addresses != nil) {
				t.Errorf("with the addresses %v, the form warns: %v", addresses, got)
			}
		})
	}
}
