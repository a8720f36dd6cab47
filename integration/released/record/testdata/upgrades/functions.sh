# The shell functions of upgrades.txt. The recorder takes the files in /tmp/out from each host.

# The program of level 1 does not have --init.
QUICKLY='-q --stop-grace-period 200ms --update-monitor 100ms'

# save FILE writes a backup of the swarm, which opens with swarm.key.
save() {
	mkdir -p "$(dirname "out/$1")"
	ctl swarm backup --recipient age10485grkaaph0kq8e88jk6jypr07amq3czxdrsgh5hmdpfy3dzghq3z778p "out/$1"
}

# pack FILE writes an archive of the state directory.
pack() {
	mkdir -p "$(dirname "out/$1")"
	tar czf "out/$1" --sparse -C "$STATE" --one-file-system --exclude=./containerd --exclude=./lock --exclude=./lost+found .
}

# begin SWARM keeps the first snapshot of a new log, and the files that the tests of that swarm need.
begin() {
	mkdir -p "out/$1/made" "out/$1/state" "out/$1/stack"
	cp -r "$STATE/raft/snap" "out/$1/made/first-snapshot"
	cp shop.yml wiki.yml page.html password.txt "out/$1/stack/"
	cp swarm.key "out/$1/state/"
}

# work LEVEL makes the changes that each program knows. No later command changes the task of the service since-LEVEL.
work() {
	ctl service create $QUICKLY --name "since-$1" alpine sleep 1d
	ctl service create --detach --name "fails-$1" --restart-delay 100ms --restart-max-attempts 1 alpine false
	ctl service create $QUICKLY --name removed alpine sleep 1d
	ctl service rm removed
	ctl service update -q --env-add "LEVEL=$1" --limit-memory "$((64 + $1))m" web
	ctl node update --label-add "level=$1" dev02
	ctl swarm update --task-history-limit "$((4 + $1))"
	ctl user create --role viewer --ttl 8784h -o "user-$1.json" "user-$1"
}

# rise is the end of an upgrade. The new program makes a change at the previous level first.
rise() {
	ctl service update -q --force web
	ctl swarm update --feature-level latest
}

# ready succeeds if both nodes are ready, and have reported the installed version.
ready() {
	version=$(ctl version --format '{{.Server.Version}}')
	[ "$(ctl node ls --format json | grep -F "\"$version\"" | grep -c '"Ready"')" = 2 ]
}

# settled succeeds if each task that should run does so.
settled() {
	states=$(ctl service ps --filter desired-state=running --format '{{.CurrentState}} {{.Name}} {{.Error}}' $(ctl service ls -q)) && ! echo "$states" | grep -v '^Running'
}

# lock creates a swarm with autolock and one service.
lock() {
	ctl swarm init --autolock --cert-expiry 87600h --manager-cert-expiry 87600h
	ctl service create $QUICKLY --name kept --env "LEVEL=$(cat level)" alpine sleep 1d
	mkdir -p out/locked
	ctl swarm unlock-key -q >"out/locked/level-$(cat level).key"
}
