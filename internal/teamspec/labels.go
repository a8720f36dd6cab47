package teamspec

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
)

// Labels grant nothing in the swarm, but "ctl stack rm" and Traefik act on them. A team must not speak for others there.

const stackLabel = "com.docker.stack.namespace"

// freeTraefikLabels concern only the service that has them.
const freeTraefikLabels = "traefik.enable traefik.constraint-label traefik.docker.network traefik.swarm.network traefik.docker.lbswarm traefik.swarm.lbswarm"

// traefikSetting matches "KIND.SETTING" of the labels "traefik.http.KIND.NAME.SETTING" that a team may set. With others, Traefik
// would read its files, call other addresses or request certificates for other hosts.
var traefikSetting = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(routers\.(rule|service|middlewares|entrypoints|priority|tls|tls\.certresolver)` +
		`|services\.loadbalancer\.(server\.(port|scheme)|passhostheader|sticky(\..+)?)` +
		`|middlewares\.(basicauth\.(users|realm)|ratelimit\.(average|burst|period)|(addprefix|stripprefix|redirectscheme|redirectregex|headers|compress|ipallowlist)(\..+)?))$`)
})

type labelled interface {
	proto.Message
	GetLabels() map[string]string
}

func (c *Check) labelsOf(m labelled) { c.labels(m.GetLabels()) }

func (c *Check) labels(labels map[string]string) {
	for _, typed := range slices.Sorted(maps.Keys(labels)) {
		switch key, value := strings.ToLower(typed), labels[typed]; { // Traefik ignores the case
		case key == stackLabel:
			c.require(Owns(c.team, value), "the label of the stack %s", shown(value))
		case key == "com.docker.compose.service" || key == "com.docker.compose.project": // they name Traefik's default router
			c.require(false, "the label %s", key)
		case strings.HasPrefix(key, "traefik") && !isListed(freeTraefikLabels, key):
			c.traefikLabel(key, value)
		}
	}
}

func (c *Check) traefikLabel(key, value string) {
	rest, isHTTP := strings.CutPrefix(key, "traefik.http.")
	kind, rest, _ := strings.Cut(rest, ".")
	name, setting, _ := strings.Cut(rest, ".")
	if !isHTTP || !traefikSetting().MatchString(kind+"."+setting) {
		c.require(false, "the label %s", shown(key))
		return
	}
	c.traefikName(name)
	switch setting {
	case "loadbalancer.server.port": // Traefik joins port and scheme into a URL as they are
		c.require(strings.Trim(value, "0123456789") == "", "the Traefik port %s", shown(value))
	case "loadbalancer.server.scheme":
		c.require(isListed("http https h2c", value), "the Traefik scheme %s", shown(value))
	case "rule":
		c.traefikRule(value)
	case "service":
		c.traefikName(value)
	case "middlewares":
		for middleware := range strings.SplitSeq(value, ",") {
			if middleware = strings.TrimSpace(middleware); !strings.HasSuffix(middleware, "@file") || strings.Count(middleware, "@") > 1 { // an admin writes the files
				c.traefikName(middleware)
			}
		}
	}
}

// traefikName checks the name of a router, service or middleware. All services of a swarm share these names.
func (c *Check) traefikName(name string) {
	local := strings.TrimSuffix(name, "@swarm")
	c.require(Owns(c.team, local) && !strings.ContainsAny(local, "@[]"), "the Traefik name %s, which does not begin with %s-", shown(name), c.team.GetName())
}
