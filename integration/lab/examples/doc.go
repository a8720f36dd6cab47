// Package examples deploys the stacks of the folder examples on lab hosts, with the commands of their READMEs.
//
// It needs the build tag lab. The stacks share one swarm, and their files are unchanged. The images are those of the
// lab, and a server of the test stands in for GitHub.
package examples
