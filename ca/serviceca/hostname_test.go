package serviceca

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/teamspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fakeSwarm has the teams shop and bank, and the services cache2 and shop-cache2.
type fakeSwarm struct {
	withheld *modelv1.WithheldNames
}

var fakeTeams = []*modelv1.Team{
	{Spec: &modelv1.TeamSpec{Name: "shop", Stacks: []string{"shop"}}}, {Spec: &modelv1.TeamSpec{Name: "bank", Stacks: []string{"bank"}}},
}

func (fakeSwarm) Cluster() *modelv1.Cluster                    { return cluster }
func (fakeSwarm) IdentityName(svc *modelv1.Service) string     { return svc.GetSpec().GetName() }
func (s fakeSwarm) WithheldNames(id.ID) *modelv1.WithheldNames { return s.withheld }
func (fakeSwarm) HasServiceNamed(name string) bool             { return name == "cache2" || name == "shop-cache2" }

func (fakeSwarm) TeamOf(name string) *modelv1.Team {
	for _, team := range fakeTeams {
		if teamspec.Owns(team.GetSpec(), name) {
			return team
		}
	}
	return nil
}

func TestATaskGetsItsHostNameOnlyIfNobodyElseOwnsTheName(t *testing.T) {
	t.Parallel()
	const slot = "{{.Task.Slot}}"
	task := Task{ID: id.New(), Node: id.New(), Slot: 2}
	for _, c := range []struct {
		swarm                    fakeSwarm
		service, hostname, alias string
		// added is the name that only this task gets.
		added, refusal string
	}{
		{service: "pg"},
		{service: "pg", hostname: "DB" + slot, added: "db2"},
		{service: "pg", hostname: "{{.Service.Name}}-{{ .Task.Slot }}", added: "pg-2"},
		{service: "pg", hostname: "db-{{.Task.ID}}", added: "db-" + task.ID.String()},
		{service: "pg", hostname: "db-{{.Node.ID}}", added: "db-" + task.Node.String()},
		{service: "pg", hostname: strings.Repeat("a", 62) + slot, added: strings.Repeat("a", 62) + "2"},
		{service: "shop_db", hostname: "shop-db" + slot, added: "shop-db2"},
		{service: "cache2", hostname: "cache2"},
		{service: "pg", hostname: "mail.example.com", alias: "mail.example.com"},

		{service: "pg", hostname: "{{.Node.Hostname}}", refusal: "only the placeholders"},
		{service: "pg", hostname: "{{.Service.Labels.name}}", refusal: "only the placeholders"},
		{service: "pg", hostname: "mail.example.com", refusal: "without a dot"},
		{service: "pg", hostname: "tasks.cache" + slot, refusal: "without a dot"},
		{service: "pg", hostname: "10.0.0." + slot, refusal: "without a dot"},
		{service: "pg", hostname: "*" + slot, refusal: "letters, digits"},
		{service: "pg", hostname: "\u212aafka" + slot, refusal: "letters, digits"}, // the Kelvin sign
		{service: "pg", hostname: strings.Repeat("a", 63) + slot, refusal: "1 to 63"},
		{service: "pg", hostname: strings.Repeat("a", 64) + slot, refusal: "1 to 63"},
		{service: "pg", hostname: "Cache" + slot, refusal: "another service has the name cache2"},
		{service: "pg", hostname: "Bank-db" + slot, refusal: "team bank owns the name bank-db2"},
		{service: "shop_db", hostname: "db" + slot, refusal: "team shop does not own the name db2; begin the host name with shop-"},
		{service: "shop_db", hostname: "bank-db" + slot, refusal: "team shop does not own"},
		{service: "shop_db", hostname: "db", alias: "db", refusal: "team shop does not own"},
		{service: "shop_db", hostname: "shop-db.example.com", refusal: "without a dot"},
		{service: "shop_db", hostname: "shop-cache" + slot, refusal: "another service"},
		{swarm: fakeSwarm{withheld: &modelv1.WithheldNames{Hostnames: []string{"db{{.task.slot}}"}}}, service: "pg", hostname: "db" + slot, refusal: "former team"},
	} {
		template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Hostname: c.hostname}}
		if c.alias != "" {
			template.Networks = []*modelv1.NetworkMembership{{Aliases: []string{c.alias}}}
		}
		namer := NewNamer(c.swarm, &modelv1.Service{Id: id.New().Bytes(), Spec: &modelv1.ServiceSpec{Name: c.service}}, template)
		namer.Names(Task{Slot: 1}) // a sibling must leave no trace
		want := strings.TrimSpace(strings.Join(NamesOf(cluster, c.service, template, c.swarm.TeamOf).GetDnsNames(), " ") + " " + c.added)
		if got := strings.Join(namer.Names(task).GetDnsNames(), " "); got != want {
			t.Errorf("%s with the host name %s: got the names %s, want %s", c.service, c.hostname, got, want)
		}
		if _, err := namer.Hostname(task); (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s with the host name %s: got %v, want %q", c.service, c.hostname, err, c.refusal)
		}
	}
}
