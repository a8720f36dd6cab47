package exec

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyTheTaskOfATeamHasALimitForItsCopiesOfSecrets(t *testing.T) {
	t.Parallel()
	shop, data := &modelv1.TeamSpec{Name: "shop"}, sealed.NewSecret(make([]byte, 1<<20))
	for _, tt := range []struct {
		team     *modelv1.TeamSpec
		copies   int
		rejected bool
	}{{shop, 16, false}, {shop, 17, true}, {nil, 17, false}} {
		_, _, err := ReadFiles(t.Context(), Spec{
			Template: &modelv1.TaskTemplate{Configs: slices.Repeat([]*modelv1.FileReference{{File: id.New().Bytes(), Name: "shop_big"}}, tt.copies)},
			ReadFile: func(context.Context, id.ID) (sealed.Secret, error) { return data, nil },
			Team:     func() *modelv1.TeamSpec { return tt.team },
		})
		if (err != nil) != tt.rejected || err != nil && !strings.Contains(err.Error(), "at most 16 MiB") {
			t.Errorf("team %v, %d MiB: got %v, want rejected: %v", tt.team, tt.copies, err, tt.rejected)
		}
	}
}

func TestAVariableHasTheExpandedSecretWhichCannotReadItBack(t *testing.T) {
	t.Parallel()
	data := `{{env "USER"}}:pw`
	s := Spec{
		Template: &modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{Env: []string{"USER=app", `DB={{secret "pw"}}`}},
			Configs:   []*modelv1.FileReference{{File: id.New().Bytes(), Target: "/pw"}},
			Secrets:   []*modelv1.FileReference{{File: id.New().Bytes(), Target: "/run/secrets/pw", Template: true}},
		},
		ReadFile: func(context.Context, id.ID) (sealed.Secret, error) { return sealed.NewSecret([]byte(data)), nil },
	}
	contents, _, err := ReadFiles(t.Context(), s)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := SecretVariables(s, contents); string(got.Reveal()) != "DB=app:pw\x00" {
		t.Errorf("got %q, %v; want the content of the secret's file", got.Reveal(), err)
	}
	data = `{{env "DB"}}`
	if _, _, err := ReadFiles(t.Context(), s); err == nil || !strings.Contains(err.Error(), `env "DB": the variable has a secret`) {
		t.Errorf("got %v for a cycle, want a rejection", err)
	}
}
