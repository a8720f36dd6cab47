package composefile_test

import (
	"fmt"
	"testing"
)

func TestAVolumeWithOneLetterIsNoDriveOfWindows(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"d:/d":             "volume d /d false false",
		"$V:/d/:ro,nocopy": "volume d /d true true",
		"C:/data:/data":    "bind C:/data /data false false",
	} {
		service := fmt.Sprintf("services: {web: {image: x, volumes: [%q]}}", text)
		for _, files := range []map[string]string{{"s.yml": service}, {"s.yml": "include: [o.yaml]", "o.yaml": service}} {
			_, p := project(t, files, "V=d")
			v := p.Services["web"].Volumes[0]
			if got := fmt.Sprintln(v.Type, v.Source, v.Target, v.ReadOnly, v.Volume != nil && v.Volume.NoCopy); got != want+"\n" {
				t.Errorf("%v: got %s, want %s", files, got, want)
			}
		}
	}
}
