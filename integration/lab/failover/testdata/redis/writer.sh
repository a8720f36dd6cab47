# Adds rows to a set, and logs each row that the primary and one replica have confirmed.
while sleep 0.3; do
	row=$(cat /proc/sys/kernel/random/uuid)
	primary=$(timeout 2 redis-cli -h sentinel sentinel get-master-addr-by-name cache | head -1)
	answers=$(printf 'SADD rows %s\nWAIT 1 1000\n' "$row" | timeout 2 redis-cli -h "$primary" | xargs)
	case $answers in
	"1 1" | "1 2") echo "$(date +%s)000 $row" >>/client/rows ;;
	*) echo "$primary: $answers" ;;
	esac
done
