# The package takes the place of "ctl install", whose unit and program would win over its own.
# The node and its containers stay.
prefix=/usr/local
[ ! -f /opt/lib/skep/installed ] || prefix=/opt
installed=$prefix/lib/skep/installed
if [ -f $installed ]; then
	echo 'skep: removing the files of "ctl install"; the node and its containers stay'
	while read -r sum file; do
		if [ "$(sha256sum 2>/dev/null <"$file")" = "$sum  -" ]; then
			rm "$file"
		elif [ -e "$file" ]; then
			mv "$file" "$file.saved"
			echo "skep: $file was changed, and is now $file.saved" >&2
		fi
	done <$installed
	enabled=/etc/systemd/system/multi-user.target.wants/skep.service
	[ -e $enabled ] || rm -f $enabled
	! grep -rqs $prefix/bin/ctl /etc/systemd/system/skep.service.d ||
		echo "skep: /etc/systemd/system/skep.service.d names $prefix/bin/ctl; the program is now /usr/bin/ctl" >&2
	rm -f $prefix/lib/skep/ctl.previous $prefix/lib/skep/ctl.newer $installed
	rmdir $prefix/lib/skep 2>/dev/null || true
fi
