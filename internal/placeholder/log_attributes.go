package placeholder

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// LogAttributes returns the tag of a task's output, and the labels that the log driver selects. They are labels
// of the container, or those that Docker adds to the containers of a swarm. The placeholders of the tag are those
// of [Expand] and Docker's .ID, .FullID, .Name and .ImageName. The tag is empty if the template has none.
func LogAttributes(task Task) (tag string, labels map[string]string, err error) {
	driver, container := task.Template.GetLogDriver(), task.Template.GetContainer()
	if driver.GetTag() == "" && len(driver.GetLabels()) == 0 { // most tasks
		return "", map[string]string{}, nil
	}
	tag, err = expand(driver.GetTag(), tagPlaceholders{
		placeholders: task.placeholderValues(), ID: task.ID.Short(), FullID: task.ID.String(), Name: task.Name(), ImageName: container.GetImage(),
	})
	if err != nil {
		return "", nil, fmt.Errorf("log option tag %.100q: %w", driver.GetTag(), err)
	}
	all := map[string]string{
		"com.docker.swarm.node.id": task.Node.String(), "com.docker.swarm.service.id": task.Service.String(), "com.docker.swarm.service.name": task.ServiceName,
		"com.docker.swarm.task.id": task.ID.String(), "com.docker.swarm.task.name": task.Name(),
	}
	maps.Copy(all, container.GetLabels())
	labels = map[string]string{}
	for _, name := range driver.GetLabels() {
		if value, found := all[name]; found {
			labels[name] = value
		}
	}
	return tag, labels, nil
}

// LogDetails returns the [LogAttributes] of a task in Docker's format: "KEY=VALUE,…" with the escapes of URLs.
func LogDetails(task Task) string {
	tag, labels, err := LogAttributes(task)
	if err != nil {
		return "" // a label of the service that the tag needs was removed after the task had started
	}
	if tag != "" {
		labels["tag"] = tag
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		parts = append(parts, url.QueryEscape(name)+"="+url.QueryEscape(labels[name]))
	}
	return strings.Join(parts, ",")
}

// tagPlaceholders holds the values that the tag of a task's output may use.
type tagPlaceholders struct {
	placeholders
	ID, FullID, Name, ImageName string
}
