package arch

import (
	"fmt"
	"go/ast"
	"maps"
	"slices"
	"strings"
	"testing"
)

// parsersHeading begins the section of securityTestsPage that lists the parsers of external
// data with their fuzz targets.
const parsersHeading = "## Parsers"

// decoders lists functions that parse bytes or text, by package.
var decoders = map[string][]string{
	"bufio":           {"NewScanner"},
	"crypto/x509":     {"ParseCertificate", "ParseCertificateRequest", "ParseECPrivateKey", "ParsePKCS8PrivateKey", "ParsePKIXPublicKey"},
	"encoding/asn1":   {"Unmarshal"},
	"encoding/base64": {"NewDecoder"},
	"encoding/csv":    {"NewReader"},
	"encoding/hex":    {"DecodeString"},
	"encoding/json":   {"NewDecoder", "Unmarshal"},
	"encoding/pem":    {"Decode"},
	"fmt":             {"Sscan", "Sscanf", "Sscanln"},
	"net":             {"ParseCIDR", "ParseIP"},
	"net/netip":       {"ParseAddr", "ParseAddrPort", "ParsePrefix"},
	"net/url":         {"Parse"},
	"strconv":         {"Atoi", "ParseBool", "ParseFloat", "ParseInt", "ParseUint"},
	"time":            {"Parse", "ParseDuration"},

	"github.com/distribution/reference":                {"Parse", "ParseNormalizedNamed"},
	"github.com/docker/go-units":                       {"ParseUlimit", "RAMInBytes"},
	"github.com/google/go-containerregistry/pkg/authn": {"Resolve"},
	"github.com/mattn/go-shellwords":                   {"NewParser"},
	"go.etcd.io/etcd/server/v3/storage/wal":            {"Open"},
	"google.golang.org/protobuf/encoding/protodelim":   {"UnmarshalFrom", "UnmarshalOptions"},
	"google.golang.org/protobuf/proto":                 {"Unmarshal", "UnmarshalOptions"},
}

// unfuzzed lists packages that parse data without a fuzz target, each with the reason.
var unfuzzed = map[string]string{
	"agent/containerd/containerdtest":      "used only by tests",
	"agent/csi":                            "reads its own records, which containers cannot reach",
	"agent/detached":                       "reads process ids from the kernel and from its own files",
	"agent/exec/exectest":                  "used only by tests",
	"cli/stack":                            "reads one number with strconv",
	"manager/control/deployments":          "reads one number in a label with strconv",
	"cli/clitest":                          "used only by tests",
	"internal/imagetrust/imagetrusttest":   "used only by tests",
	"internal/nodefault":                   "reads the address of a connection, which a manager has recorded, with net/netip",
	"internal/verifier":                    "passes the answer of skep-verify to encoding/json",
	"manager/control/lookup":               "reads the images of stored revisions, which package servicespec has validated",
	"manager/control/swarmtest":            "used only by tests",
	"manager/clustervolume/drivertest":     "used only by tests",
	"manager/control/swarmcheck":           "reads the root certificate of the swarm",
	"manager/stats":                        "reads the images of stored revisions, which package servicespec has validated",
	"agent/freezer":                        "reads a duration that the daemon has passed to its own process",
	"manager/dispatch/netstate":            "reads addresses that package dispatch has validated, with net/netip",
	"agent/network/nftables":               "reads the output of nft, which only root can change",
	"agent/network/hostfirewall/foreign":   "reads the rules of nftables and iptables, which only root can change",
	"agent/network/hostfirewall/firewalld": "reads the configuration of firewalld, which only root can change",
	"agent/network/plan":                   "reads the names of chains that it has made itself",
	"agent/network/router":                 "reads its own index from the kernel",
	"agent/volume":                         "reads its own files, which containers cannot reach",
	"manager/keys/rootca":                  "parses only roots that ca/issue has created or checked",
	"ca/issue/cfssltest":                   "used only by tests",
	"examples/client":                      "passes the arguments and the context file of its user to the standard library",
	"cli/issuer":                           "passes an admin's file to encoding/pem, and displays keys that the managers have checked",
	"cli/volume/backup":                    "reads the result of a job with encoding/json",
	"cli/login":                            "reads one string with encoding/json, and passes tokens to package claims",
	"manager/login/logintest":              "used only by tests",
	"cli/install":                          "reads one number from the previous ctl of the host, which only root can replace",
	"cli/lab/keeper":                       "reads the messages between ctl and its own keeper, which only root can send",
	"cli/node":                             "displays certificates from a manager, and makes no decision with them",
	"internal/clusterspec":                 "passes the value of a flag to time.ParseDuration, and the managers check the result",
	"cli/lab/hosts":                        "reads files of the kernel, and the messages between the owner of a lab and its own inits",
	"internal/sockets":                     "reads the socket tables of the kernel",
	"manager/allocate":                     "reads subnets from the cluster state, which manager/control has checked",
}

// isTestOnly reports whether a package only contains tests and measurements, which parse
// only their own data.
func isTestOnly(dir string) bool {
	return within(dir, "integration") || within(dir, "integration/internal/lab")
}

// TestParsersHaveFuzzTargets checks that every package that parses external data has a fuzz
// target, and that securityTestsPage lists every target.
func TestParsersHaveFuzzTargets(t *testing.T) {
	listed := parseClaims(pageSection(t, securityTestsPage, parsersHeading), isRepositoryDir)
	decoding, targets := map[string]string{}, map[string]bool{}
	for _, s := range sources(t) {
		if isTestOnly(s.dir) {
			continue
		}
		if !s.test {
			if at := s.decodes(); at != "" {
				decoding[s.dir] = at
			}
			continue
		}
		for _, d := range s.file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || f.Recv != nil || !strings.HasPrefix(f.Name.Name, "Fuzz") {
				continue
			}
			targets[s.dir] = true
			if !slices.Contains(listed, claim{s.dir, f.Name.Name}) {
				t.Errorf("%s: %s of package %s is not listed in section %q of %s", s.at(f), f.Name.Name, s.dir, parsersHeading, securityTestsPage)
			}
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(decoding)) {
		if !targets[dir] && unfuzzed[dir] == "" {
			t.Errorf("%s: package %s parses data without a fuzz target: write one, or add the reason to unfuzzed", decoding[dir], dir)
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(unfuzzed)) {
		if decoding[dir] == "" || targets[dir] {
			t.Errorf("package %s is in unfuzzed, but parses no data or has a fuzz target", dir)
		}
	}
}

// decodes returns the position at which a file uses a decoder, or "" if it uses none.
func (s source) decodes() (at string) {
	names := map[string]string{} // package names as the file uses them
	for i, imported := range s.imports() {
		name := imported[strings.LastIndex(imported, "/")+1:]
		name = strings.TrimPrefix(name, "go-")
		if as := s.file.Imports[i].Name; as != nil {
			name = as.Name
		}
		names[name] = imported
	}
	ast.Inspect(s.file, func(n ast.Node) bool {
		sel, ok := n.(*ast.SelectorExpr)
		if !ok {
			return at == ""
		}
		if x, ok := sel.X.(*ast.Ident); ok && slices.Contains(decoders[names[x.Name]], sel.Sel.Name) {
			at = fmt.Sprintf("%s (%s.%s)", s.at(n), x.Name, sel.Sel.Name)
		}
		return at == ""
	})
	return at
}
