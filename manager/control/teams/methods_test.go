package teams_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// serviceSettings are those of the service of each team. TEAM stands for its name.
const serviceSettings = `template {identity {} secrets {name: "TEAM_key"} configs {name: "TEAM_conf"}
	container {image: "TEAM" mounts {type: MOUNT_TYPE_VOLUME source: "TEAM_data" target: "/data" volume_options {key: "pin" value: "false"}}}}`

const (
	createWeb      = `spec {name: "shop_new"} networks {ref: "shop_back"} ` + serviceSettings
	createDatabase = `spec {name: "shop_db"} template {container {image: "TEAM" mounts {type: MOUNT_TYPE_CLUSTER source: "TEAM_disk" target: "/data"}}}`
	stackLabel     = `labels {key: "com.docker.stack.namespace" value: "TEAM"}`
	// wantedStack has an object of each kind, and stackService is a service of an earlier deployment.
	wantedStack = `stack {name: "shop" prune: true resolve_image: IMAGE_RESOLUTION_NEVER networks {spec {name: "shop_new" ` + stackLabel + `}} networks {spec {name: "shop_back"} external: true}
		files {kind: FILE_KIND_CONFIG spec {name: "shop_new" ` + stackLabel + `} data: "a"} files {kind: FILE_KIND_SECRET spec {name: "shop_key"} external: true}
		services {spec {name: "shop_new" ` + stackLabel + `} networks {network: "shop_back"} ` + serviceSettings + `}}`
	stackService = `name: "TEAM_old" status {state: STEP_STATE_DONE} service {spec {name: "TEAM_old" ` + stackLabel + `} template {container {image: "TEAM"}}}`
	updateWeb    = `ref: "shop_web" version: WEB_VERSION spec {name: "shop_web" labels {key: "a" value: "b"}} ` + serviceSettings
)

// openMethods has valid requests of team shop, with "|" between them, for each method that reaches the server of ForTeams.
var openMethods = map[string]string{
	"GetCluster": "", "ListNodes": "", "GetNode": `ref: "dev02"`, "ListTeams": "", "GetTeam": `ref: "shop"`, "WatchEvents": "since: 1",
	"CreateService": createWeb + "|" + createDatabase, "UpdateService": updateWeb, "PreviewService": "update {" + updateWeb + "}", "RemoveService": `ref: "shop_web"`,
	"TryChanges": `changes {create_service {` + createWeb + `}} | changes {update_service {` + updateWeb + `}} | changes {remove_service {ref: "shop_web"}} |
		changes {create_network {spec {name: "shop_new"}}} | changes {create_file {kind: FILE_KIND_SECRET spec {name: "shop_new"}}} |
		changes {deploy_file {kind: FILE_KIND_CONFIG ref: "shop_conf" size: 1}}`,
	"DeployStack": wantedStack, "DiffStack": wantedStack, "RollBackStack": `stack: "shop"`, "CancelDeployment": `stack: "shop" remove_history: true`,
	"ListDeployments": "", "GetStackHistory": `stack: "shop" | stack: "shop" number: 1`, "AwaitDeployment": `deployment: "shop deployment2"`,
	"PromoteService":     `ref: "shop_try" revision: 2`,
	"WatchServiceStatus": `services: "WEB_ID"`,
	"ListServices":       "", "GetService": `ref: "shop_web"`, "WatchService": `ref: "shop_web"`, "Explain": `ref: "shop_web"`, "ListTasks": "templates: true",
	"ListServiceCertificates": ` | ref: "shop_web"`,
	"CheckImages":             `image: "alpine" | service: "shop_web"`,
	"ResolveImage":            `image: "alpine"`, "ReadServiceLogs": `refs: "shop_web"`, "WatchStats": "nodes: true", "ListProcesses": `ref: "shop_web"`,
	"Forward": `start {ref: "shop_web" port: 80}`,
	"Exec":    `start {ref: "shop_web" command: "sh"}`, "CopyFrom": `ref: "shop_web" path: "/a"`, "CopyTo": `start {ref: "shop_web" path: "/a"}`,
	"CreateNetwork": `spec {name: "shop_new"}`, "ListNetworks": "", "GetNetwork": `ref: "front"`, "RemoveNetwork": `ref: "shop_idle"`,
	"CreateSecret": `spec {name: "shop_new"} data: "a"`, "ListSecrets": "", "GetSecret": `ref: "shop_key"`, "UpdateSecret": `ref: "shop_key" version: KEY_VERSION`,
	"RotateSecret": `ref: "shop_key" data: "a" | ref: "shop_key" data: "\0" if_changed: true`, "GetSecretRotation": `ref: "shop_key"`, "RemoveSecret": `ref: "shop_idle"`,
	"CreateConfig": `spec {name: "shop_new"} data: "a"`, "ListConfigs": "", "GetConfig": `ref: "shop_conf"`, "UpdateConfig": `ref: "shop_conf" version: CONF_VERSION`,
	"RotateConfig": `ref: "shop_conf" data: "a"`, "RemoveConfig": `ref: "shop_idle"`,
	"CompareFile": `kind: FILE_KIND_SECRET ref: "shop_key" data: "a"`, "DeployFile": `kind: FILE_KIND_CONFIG ref: "shop_conf" data: "a"`,
	"CreateVolume": `name: "shop_new" node: "dev02"`, "ListVolumes": "", "GetVolume": `ref: "shop_data"`, "RemoveVolume": `ref: "shop_data"`,
	"MoveVolume": `ref: "shop_idle" node: "dev03"`, "UnpinVolume": `ref: "shop_idle"`,
	"ListClusterVolumes": "", "GetClusterVolume": `ref: "shop_disk"`,
	"RunService":     `ref: "shop_web" image: "alpine" share_volumes: true`,
	"ReplaceVolumes": `sources {key: "shop_new" value: "shop_idle"} node: "dev02"`,
	"UseVolume":      `copy: "shop_idle" name: "shop_new" node: "dev02"`,
}

// TestNoMethodShowsOrChangesAnotherTeam sends each request to two swarms, of which only one has the team bank.
func TestNoMethodShowsOrChangesAnotherTeam(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		w.Store.Observe(w.Events)
		w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Seventh}}})
		w.must(w.changeTrust(`add {pattern: "*"}`))
		w.populate("shop")
		w.clusterVolume("shop_disk")
		w.must(w.service(w.Server, "shop_try"))
		w.must(nil, w.Update("shop_try", func(r *controlv1.UpdateServiceRequest) {
			r.Template.Force, r.Canaries, r.Spec.GetReplicated().Replicas = 1, 1, 0 // without replicas, it waits at once
		}))
		w.Settle(nil)
		alone := w.freeze()
		w.populate("bank")
		w.clusterVolume("bank_disk")
		beside, foreign := w.freeze(), foreignValues(w.Snapshot().ForTeams([]string{"bank"}))
		alone.events = untilIndex{w.Events, alone.store.Snapshot().Index()}
		calls, methods := 0, controlv1.File_skep_control_v1_control_proto.Services().ByName("Control").Methods()
		for i := range methods.Len() {
			method := methods.Get(i)
			for _, valid := range w.validRequests(method) {
				if got, err := beside.call(method, valid); err != nil && !errors.Is(err, errNotCarriedOut) && !errors.Is(err, context.DeadlineExceeded) || strings.Contains(got, "refusals") || strings.Contains(got, "plan:{faults") {
					w.Errorf("%s: the valid request gets %s", method.Name(), got)
				}
				for _, req := range append(variants(valid.ProtoReflect(), foreign), valid.ProtoReflect()) {
					calls++
					got, _ := beside.call(method, req.Interface())
					if want, _ := alone.call(method, req.Interface()); got != want || beside.touched != "" {
						w.Errorf("%s %v\ntouches %q\nbeside the other team: %s\nwithout it: %s", method.Name(), req.Interface(), beside.touched, got, want)
						break
					}
				}
			}
		}
		w.Logf("%d requests to %d methods", calls, len(openMethods))
	})
}

// validRequests returns none for a method that does not reach the server of a team.
func (w *world) validRequests(method protoreflect.MethodDescriptor) (all []proto.Message) {
	policy := proto.GetExtension(method.Options(), rpcv1.E_Policy).(*rpcv1.Policy)
	text, listed := openMethods[string(method.Name())]
	if open := policy.GetTeams() && policy.GetNeeds() != rpcv1.Need_NEED_BELONG; open != listed {
		w.Fatalf("%s: open to teams %v, in openMethods %v", method.Name(), open, listed)
	} else if !open {
		return nil
	}
	snap := w.Snapshot()
	version := func(claim, name string, kind logv1.Kind) string {
		x, _ := snap.Holder(claim, name)
		return strconv.FormatUint(snap.Version(kind, x.Bytes()), 10)
	}
	input, err := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
	w.must(input, err)
	web := fmt.Sprintf("% x", snap.ServiceByName("shop_web").GetId())
	text = strings.NewReplacer("TEAM", "shop", "WEB_ID", `\x`+strings.ReplaceAll(web, " ", `\x`), "WEB_VERSION", version(store.ClaimServiceName, "shop_web", store.KindService),
		"KEY_VERSION", version(store.ClaimSecretName, "shop_key", store.KindSecret), "CONF_VERSION", version(store.ClaimConfigName, "shop_conf", store.KindConfig)).Replace(text)
	for one := range strings.SplitSeq(text, "|") {
		all = append(all, parse(w.T, input.New().Interface(), one))
	}
	return all
}

// populate creates a team with a used and an idle object of each kind.
func (w *world) populate(team string) {
	w.must(w.team(team, `allow: "network=front"`))
	for _, names := range [][3]string{{"_back", "_key", "_conf"}, {"_idle", "_idle", "_idle"}} {
		w.Network(team + names[0])
		w.must(w.secret(w.Server, team+names[1], 1))
		w.must(w.CreateConfig(w.Ctx(), parse(w.T, &controlv1.CreateConfigRequest{}, fmt.Sprintf(`spec {name: %q} data: "a"`, team+names[2]))))
	}
	w.volumes[2] = append(w.volumes[2], &modelv1.NodeVolume{Name: team + "_data"})
	w.must(w.CreateVolume(w.Ctx(), parse(w.T, &controlv1.CreateVolumeRequest{}, `node: "dev02" options {key: "pin" value: "true"} name: "`+team+`_idle"`)))
	w.must(w.service(w.Server, team+"_web", strings.ReplaceAll(serviceSettings+
		` networks {ref: "TEAM_back"} networks {ref: "front"} registry_auth {registry: "docker.io" username: "TEAM" password: "TEAM"}`, "TEAM", team)))
	for _, record := range []string{`id: "TEAM deployment1" number: 1 state: DEPLOYMENT_STATE_SUCCEEDED steps {` + stackService + `}`, `id: "TEAM deployment2" number: 2 state: DEPLOYMENT_STATE_RUNNING`} {
		d := parse(w.T, &modelv1.Deployment{}, strings.ReplaceAll(`stack: "TEAM" `+record, "TEAM", team))
		d.Team = w.Snapshot().TeamOf(team).GetId()
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutDeployment{PutDeployment: d}})
	}
	pins := map[string][]byte{}
	for v := range w.Snapshot().Volumes() {
		pins[v.GetName()] = v.GetId()
	}
	w.describe(2, featurelevel.Floor, pins)
	w.Settle(nil)
}

func (w *world) clusterVolume(name string) {
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutClusterVolume{PutClusterVolume: &modelv1.ClusterVolume{
		Id: id.New().Bytes(), Spec: &modelv1.ClusterVolumeSpec{Name: name, Driver: "csi.test"},
	}}})
}

// foreignValues returns the names and ids of the team bank in all forms that a request can have.
func foreignValues(bank *store.Snapshot) (values []protoreflect.Value) {
	for name := range strings.FieldsSeq("bank bank_web bank_web.1 BANK_KEY BANK_BACK bank_back bank_key bank_conf bank_data bank_disk bank_idle dev02/bank_data") {
		values = append(values, protoreflect.ValueOfString(name))
	}
	ids := map[id.ID]bool{swarmtest.ID(bank.VolumeByName("bank_idle").GetId()): true, swarmtest.ID(bank.ClusterVolumeByName("bank_disk").GetId()): true}
	for c := range bank.Claims() {
		if strings.HasPrefix(c.GetKey(), "bank") {
			ids[swarmtest.ID(c.GetOwner())] = true
		}
	}
	for d := range bank.Deployments() {
		ids[swarmtest.ID(d.GetId())] = true
	}
	for t := range bank.Tasks() {
		ids[t.ID] = true
	}
	for x := range ids {
		values = append(values, protoreflect.ValueOfString(x.String()), protoreflect.ValueOfString(x.Short()), protoreflect.ValueOfBytes(x.Bytes()))
	}
	return values
}

// variants returns a copy of m for each field at any depth and each of the values that it can hold.
func variants(m protoreflect.Message, values []protoreflect.Value) (all []protoreflect.Message) {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		if oneof := f.ContainingOneof(); oneof != nil && !m.Has(f) && m.WhichOneof(oneof) != nil {
			continue
		}
		for at, old := range elements(m, f) {
			for _, v := range replacements(f, old, values) {
				all = append(all, withElement(m, f, at, v))
			}
		}
	}
	return all
}

// elements returns the present values of a field, or one empty value.
func elements(m protoreflect.Message, f protoreflect.FieldDescriptor) (all []protoreflect.Value) {
	switch {
	case f.IsMap():
		return append(all, m.NewField(f).Map().NewValue())
	case f.IsList() && m.Has(f):
		for i := range m.Get(f).List().Len() {
			all = append(all, m.Get(f).List().Get(i))
		}
		return all
	case f.IsList():
		return append(all, m.NewField(f).List().NewElement())
	case m.Has(f):
		return append(all, m.Get(f))
	}
	return append(all, m.NewField(f))
}

func replacements(f protoreflect.FieldDescriptor, old protoreflect.Value, values []protoreflect.Value) (all []protoreflect.Value) {
	if f.Message() == nil || f.IsMap() {
		return slices.DeleteFunc(slices.Clone(values), func(v protoreflect.Value) bool {
			return reflect.TypeOf(v.Interface()) != reflect.TypeOf(old.Interface())
		})
	}
	for _, m := range variants(old.Message(), values) {
		all = append(all, protoreflect.ValueOfMessage(m))
	}
	return all
}

func withElement(m protoreflect.Message, f protoreflect.FieldDescriptor, at int, v protoreflect.Value) protoreflect.Message {
	switch m = proto.Clone(m.Interface()).ProtoReflect(); {
	case f.IsMap():
		m.Mutable(f).Map().Set(protoreflect.ValueOfString("com.docker.stack.namespace").MapKey(), v)
	case f.IsList() && m.Has(f):
		m.Mutable(f).List().Set(at, v)
	case f.IsList():
		m.Mutable(f).List().Append(v)
	default:
		m.Set(f, v)
	}
	return m
}
