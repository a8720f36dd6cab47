package cli_test

import (
	"strings"
	"testing"
)

// deployShopAndOther deploys the stack shop, which runs on dev03, and the stack other. The service ping has no stack.
func deployShopAndOther(s shop) {
	const onDev03 = `image: nginx, deploy: {placement: {constraints: ["node.hostname==dev03"]}}`
	s.write("shop.yml", "services: {web: {"+onDev03+", secrets: [key], configs: [page]}, db: {"+onDev03+"}}\nsecrets: {key: {file: ./key}}\nconfigs: {page: {content: hello}}")
	check(s.T, s.run("deploy", "shop"), 0, "")
	s.write("shop.yml", "services: {web: {image: nginx}}")
	check(s.T, s.run("deploy", "other"), 0, "")
	s.Ctl("service create -d --name ping alpine")
}

func TestStacksAreListedAndRemoved(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		deployShopAndOther(s)
		check(t, s.RunLine("stack ls"), 0, "NAME      SERVICES\nother     1\nshop      2\n")
		check(t, s.RunLine("stack services shop --format {{.Name}}"), 0, "shop_db\nshop_web\n")
		if r := s.RunLine("stack services shop --filter label=tier -q"); r.Code != 0 || r.Out+r.Err != "" {
			t.Errorf("the services with another label are %q, exit %d, stderr %q; want none", r.Out, r.Code, r.Err)
		}
		s.Want("stack services none", 0, "ctl: nothing found in stack: none\n")
		check(t, s.RunLine("stack ps shop --format {{.Name}}"), 0, "shop_db.1\nshop_web.1\n")
		s.Want("stack ps none", 1, "ctl: nothing found in stack: none\n")
		s.Want("stack ps", 2, "stack ps: no stack given")
		for _, line := range []string{"stack deploy", "stack deploy shop.yml", "stack deploy -c shop.yml"} {
			s.Want(line, 2, "stack deploy: want a stack file and the name of the stack", `"ctl stack deploy -c shop.yml shop"`)
		}
		s.Want("stack ps shop other", 2, "stack ps: want one stack, got 2")
		check(t, s.RunLine("stack rm shop --detach=false"), 0,
			"Removing service shop_db\nRemoving service shop_web\nRemoving secret shop_key\nRemoving config shop_page\nRemoving network shop_default\n")
		var left string
		for _, kind := range []string{"service", "secret", "config", "network"} {
			left += s.Ctl(kind + " ls --format {{.Name}}")
		}
		if strings.Contains(left, "shop") || !strings.Contains(left, "other_web\nping\n") || !strings.Contains(left, "other_default\n") {
			t.Errorf("%q are left, want only the objects of others", left)
		}
		s.Want("stack rm shop", 0, "ctl: nothing found in stack: shop\n")
	})
}

// TestTheRemovalOfAStackDoesNotWaitForLostNodes: the tasks there end when the nodes return.
func TestTheRemovalOfAStackDoesNotWaitForLostNodes(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		deployShopAndOther(s)
		s.PowerOff(3)
		s.Want("stack rm shop --detach=false", 0, "ctl: warning: tasks of stack shop may still run on dev03, which the managers have lost; they end when it returns\n")
	})
}
