//go:build lab

package record

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const dockerSocket, metricsSocket = "/run/record-docker.sock", "/run/record-metrics.sock"

// These match the lines of a command's help.
var (
	subcommandLine = regexp.MustCompile(`(?m)^  ([a-z-]+)   +[A-Z]`)
	aliasesLine    = regexp.MustCompile(`(?m)^Aliases:\n  (.*)$`)
	flagLine       = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[\w-]+)( \S)?`)
)

// recordFlags writes the commands and flags that the help names. The directories of earlier releases have their former names.
func (r recorder) recordFlags() { r.writeTable("flags.tsv", r.flagsBelow("ctl")) }

func (r recorder) flagsBelow(command string) table {
	help := r.shell(leader, command+" --help")
	rows := table{{command, "", ""}}
	if m := aliasesLine.FindStringSubmatch(help); m != nil {
		for _, alias := range strings.Split(m[1], ", ")[1:] {
			rows = append(rows, []string{alias, "", ""})
		}
	}
	for _, m := range flagLine.FindAllStringSubmatch(help, -1) {
		value := ""
		if m[3] != "" {
			value = "value"
		}
		rows = append(rows, []string{command, m[2], value})
		if m[1] != "" {
			rows = append(rows, []string{command, m[1], value})
		}
	}
	for _, m := range subcommandLine.FindAllStringSubmatch(help, -1) { // under one heading or several
		rows = append(rows, r.flagsBelow(command+" "+m[1])...)
	}
	return rows
}

// recordOutput writes what the commands of commands.tsv print.
func (r recorder) recordOutput() {
	rows := r.readTable("commands.tsv", 3)
	for _, row := range rows {
		row[1] = strings.Join(strings.Fields(r.expand(row[1])), " ")
		line := "ctl " + row[1]
		if strings.Contains(line, " check ") {
			line += " || [ $? = 1 ]" // it has findings
		}
		r.write("output/"+row[0], []byte(r.shell(leader, line)))
		if strings.Contains(line, " backup ls ") { // its job must be in no other output
			r.await(leader, "! { ctl service ls; ctl node ps $(ctl node ls -q); } | grep -e -list-")
		}
	}
	r.write("made/backup-result.json", []byte(r.shell(leader, "ctl service logs --raw notes-backup")))
	r.writeTable("output/commands.tsv", rows)
}

// recordOutputWithoutDaemon writes the output of the commands that read a host or a bucket. They are not in commands.tsv, because
// the stored swarm cannot answer them.
func (r recorder) recordOutputWithoutDaemon() {
	r.write("made/host-check.json", []byte(r.shell(faulty, "ctl host check --format json || [ $? = 1 ]")))
	r.write("made/swarm-backups.txt", []byte(r.shell(leader, "ctl swarm backup ls --repository $BUCKET --login-file /tmp/bucket.env")))
}

// recordDockerAPI writes the replies to the requests of routes.tsv. In a path, $ID is the Id in the reply before.
func (r recorder) recordDockerAPI() {
	r.shell(leader, "ctl context serve --docker unix://"+dockerSocket+" >/dev/null 2>&1 &")
	r.Until(leader, "ls "+dockerSocket, dockerSocket)
	ping, _ := r.request(dockerSocket, http.MethodGet, "/_ping", "")
	r.write("output/docker-api/_ping.txt", ping.header)

	var created struct {
		ID string `json:"Id"`
	}
	rows := r.readTable("routes.tsv", 6)
	for _, row := range rows {
		row[2] = r.expand(strings.ReplaceAll(row[2], "$ID", created.ID))
		reply, status := r.request(dockerSocket, row[1], row[2], row[5])
		if strconv.Itoa(status) != row[3] {
			r.Fatalf("%s %s: status %d, want %s: %s", row[1], row[2], status, row[3], reply.body)
		}
		if status == http.StatusCreated {
			r.must(json.Unmarshal(reply.body, &created))
		}
		r.write("output/docker-api/"+row[0], reply.body)
	}
	r.writeTable("output/docker-api/routes.tsv", rows)
}

// These match the lines of a page with metrics.
var (
	typeLine  = regexp.MustCompile(`(?m)^# TYPE (\S+) (\S+)$`)
	labelName = regexp.MustCompile(`[{,]([a-z_]+)="`)
)

// recordMetrics writes the name, the type and the labels of each metric of the leader.
func (r recorder) recordMetrics() {
	page, _ := r.request(metricsSocket, http.MethodGet, "/metrics", "")
	rows := table{{"metric", "type", "labels"}}
	for _, metric := range typeLine.FindAllStringSubmatch(string(page.body), -1) {
		samples := regexp.MustCompile(`(?m)^`+metric[1]+`(_bucket)?\{.*`).FindAllString(string(page.body), -1)
		labels := map[string]bool{}
		for _, label := range labelName.FindAllStringSubmatch(strings.Join(samples, "\n"), -1) {
			labels[label[1]] = true
		}
		delete(labels, "le")
		rows = append(rows, []string{metric[1], metric[2], strings.Join(slices.Sorted(maps.Keys(labels)), ",")})
	}
	r.writeTable("output/metrics.tsv", rows)
}

type reply struct{ header, body []byte }

// request sends an HTTP request to a socket of the leader.
func (r recorder) request(socket, method, path, body string) (out reply, status int) {
	r.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", r.onLeader(socket))
	}}}
	q, err := http.NewRequestWithContext(r.Ctx, method, "http://localhost"+path, strings.NewReader(body))
	r.must(err)
	q.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(q)
	r.must(err)
	defer resp.Body.Close()
	out.header, err = httputil.DumpResponse(resp, false)
	r.must(err)
	out.body, err = io.ReadAll(resp.Body)
	r.must(err)
	return out, resp.StatusCode
}
