domains="shop.example.com" # separated by spaces
cmp -s /renew.sh /acme/last.sh && action="renew --days ${DAYS:-30} --no-random-sleep" || action=run
lego --server https://acme-v02.api.letsencrypt.org/directory --accept-tos --email ops@example.com \
  $(printf ' --domains %s' $domains) --http --pem --path /acme $action
cat /renew.sh >/acme/last.sh
ctl login
trap 'ctl logout' EXIT
ctl secret rotate --if-changed cert "/acme/certificates/${domains%% *}.pem"
