package volume

import (
	"fmt"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/teamspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkTeam returns an error if the team of a task may not ask for a volume. The managers have checked the mount only
// with its placeholders.
func checkTeam(v exec.Volume) error {
	if v.Team != nil && v.Name != "" && !teamspec.Owns(v.Team, v.Name) {
		return fmt.Errorf("volume %.100q: team %s does not own the name", v.Name, v.Team.GetName())
	}
	if err := checkTeamOptions(v.Team, v.Options); err != nil {
		return fmt.Errorf("volume at %.100q: %w", v.Target, err)
	}
	return nil
}

// checkTeamOptions returns an error if a team, which may be nil, may not use a volume with the options. They can make it
// any directory of the host.
func checkTeamOptions(team *modelv1.TeamSpec, options map[string]string) error {
	if team == nil || teamspec.AllowsVolumeOptions(team, options) {
		return nil
	}
	return fmt.Errorf(`team %s may not use its options: use another volume, or ask an admin for "ctl team update --allow volume=OPTIONS %[1]s"`, team.GetName())
}
