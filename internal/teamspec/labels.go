package teamspec

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Labels grant nothing in the swarm, but "ctl stack rm" and Traefik act on them. A team must not speak for others there.

const stackLabel = "com.docker.stack.namespace"

// freeTraefikLabels concern only the service that has them.
const freeTraefikLabels = "traefik.enable traefik.constraint-label traefik.docker.network traefik.swarm.network traefik.docker.lbswarm traefik.swarm.lbswarm"

// traefikSetting matches "KIND.SETTING" of the labels "traefik.http.KIND.NAME.SETTING" that a team may set. With others, Traefik
// could read its files, call other addresses or request certificates for other hosts, so each needs AllowLabel.
var traefikSetting = lazy.Regexp(`^(routers\.(rule|service|middlewares|entrypoints|priority|tls|tls\.certresolver)` +
	`|services\.loadbalancer\.(server\.(port|scheme)|passhostheader|sticky(\..+)?)` +
	`|middlewares\.(basicauth\.(users|realm)|ratelimit\.(average|burst|period)|(addprefix|stripprefix|redirectscheme|redirectregex|headers|compress|ipallowlist)(\..+)?))$`)

type labelled interface {
	proto.Message
	GetLabels() map[string]string
}

func (c *Check) labelsOf(m labelled) { c.labels(at("labels"), m.GetLabels()) }

func (c *Check) serviceLabels(s *modelv1.ServiceSpec) { c.labels(at("deploy.labels"), s.GetLabels()) }

func (c *Check) labels(p place, labels map[string]string) {
	defined := definedMiddlewares(labels)
	for _, typed := range slices.Sorted(maps.Keys(labels)) {
		switch key, value := strings.ToLower(typed), labels[typed]; { // Traefik ignores the case
		case key == stackLabel:
			c.require(p.with(typed), Owns(c.team, value), "the label of the stack %s", shown(value))
		case key == "com.docker.compose.service" || key == "com.docker.compose.project": // they name Traefik's default router
			c.require(p.with(typed), false, "the label %s", key)
		case strings.HasPrefix(key, "traefik") && !isListed(freeTraefikLabels, key):
			c.traefikLabel(p.with(typed), key, value, defined)
		}
	}
}

// splitTraefikKey returns the parts of "traefik.http.KIND.NAME.SETTING", in lower case. They are empty for another key.
func splitTraefikKey(key string) (kind, name, setting string) {
	rest, isHTTP := strings.CutPrefix(strings.ToLower(key), "traefik.http.")
	kind, rest, _ = strings.Cut(rest, ".")
	name, setting, _ = strings.Cut(rest, ".")
	if !isHTTP || !isListed("routers services middlewares", kind) || setting == "" {
		return "", "", ""
	}
	return kind, name, setting
}

// definedMiddlewares returns the names of the middlewares that the labels define, in lower case.
func definedMiddlewares(labels map[string]string) map[string]bool {
	names := map[string]bool{}
	for key := range labels {
		if kind, name, _ := splitTraefikKey(key); kind == "middlewares" {
			names[name] = true
		}
	}
	return names
}

func (c *Check) traefikLabel(p place, key, value string, defined map[string]bool) {
	kind, name, setting := splitTraefikKey(key)
	if kind == "" {
		c.require(p, false, "the label %s", shown(key))
		return
	}
	c.traefikName(p, name)
	if !traefikSetting().MatchString(kind+"."+setting) && c.ownsTraefikName(name) { // with another name, the key must change first
		c.named(AllowLabel, "label", key, "")
	}
	switch setting {
	case "loadbalancer.server.port": // Traefik joins port and scheme into a URL as they are
		c.require(p, strings.Trim(value, "0123456789") == "", "the Traefik port %s", shown(value))
	case "loadbalancer.server.scheme":
		c.require(p, isListed("http https h2c", value), "the Traefik scheme %s", shown(value))
	case "rule":
		c.traefikRule(p, value)
	case "service", "errors.service":
		c.traefikName(p, value)
	case "middlewares", "chain.middlewares":
		for middleware := range strings.SplitSeq(value, ",") {
			c.traefikMiddleware(p, strings.TrimSpace(middleware), defined)
		}
	}
}

// traefikMiddleware checks the use of a middleware. An admin can share one, but none that the object itself defines.
func (c *Check) traefikMiddleware(p place, name string, defined map[string]bool) {
	switch shared := normalMiddleware(name); {
	case strings.HasSuffix(name, "@file") && strings.Count(name, "@") == 1: // an admin writes the files
	case shared == "" || defined[strings.ToLower(shared)] || c.ownsTraefikName(name):
		c.traefikName(p, name)
	default:
		c.named(AllowMiddleware, "Traefik middleware", shared, "")
	}
}

// traefikName checks the name of a router, service or middleware. All services of a swarm share these names.
func (c *Check) traefikName(p place, name string) {
	c.require(p, c.ownsTraefikName(name), "the Traefik name %s, which does not begin with %s-", shown(name), c.team.GetName())
}

func (c *Check) ownsTraefikName(name string) bool {
	local := strings.TrimSuffix(name, "@swarm")
	return Owns(c.team, local) && !strings.ContainsAny(local, "@[]")
}

var middlewareName = lazy.Regexp(`^[\w-]+(@\w+)?$`)

func normalMiddleware(name string) string {
	return strings.TrimSuffix(middlewareName().FindString(name), "@swarm")
}

func normalLabel(key string) string {
	if kind, _, _ := splitTraefikKey(key); kind == "" || strings.ContainsAny(key, "*= ") || keyFault(key) != "" {
		return ""
	}
	return strings.ToLower(key)
}

// StackOf returns the stack of a service, or "" if its label and its name do not agree on one.
func StackOf(s *modelv1.ServiceSpec) string {
	if stack := s.GetLabels()[stackLabel]; InStack(stack, s.GetName()) {
		return stack
	}
	return ""
}
