# A script of correct uses of ringkv. It runs in an empty directory, and Consul has the key m/a by -from-consul m/.
run() {
	echo "\$ ringkv $*"
	ringkv "$@"
	echo "status $?"
}

mkdir -p config/db
printf db1 >config/db/host
printf 5432 >config/db/port
printf on >config/feature
run apply -dry-run config app/
run apply -yes config app/
run apply -yes config app/
run put app/extra 1
printf piped | run put app/piped
run get app/piped
run ls app/
run ls -r app/
run du
run export app/
run backup backups
ringkv export app/ >keys.jsonl

before=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
printf db2 >config/db/host
rm config/feature
run apply -yes config app/
run apply -yes -delete config app/
run diff -since "$before" app/
run undo -yes -to "$before" app/db/host
run undo -yes -to "$before" app/
run undo -yes -to "$before" app/
run rm app/extra
run rm app/extra
run get app/extra

run restore -check backups
run restore -check -only app/db/ backups
run restore backups
run put app/db/port 1
run restore -replace -only app/db/ backups
run get app/db/port
run rm app/piped
run import keys.jsonl
run import -replace keys.jsonl
echo '[{"key":"from/consul","flags":7,"value":"aGk="}]' | run import -
run export from/

run folders
run adopt -yes -hold 2m m/
run put m/b 2
run folders
run release -yes -hold 2m m/
run get m/b
