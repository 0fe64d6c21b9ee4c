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

run put -if-absent tree/a one
run put -if-absent tree/a two
run cp tree/a tree/sub/b
run cp -r -yes tree/ copy/
run mv -r -yes copy/ moved/
run get -r moved/
run grep on moved/
run grep -l on moved/
run grep nothing moved/
run rm -r -yes moved/

before=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
run put -json tree/c three
printf '\377one' | run put -json tree/binary
run get -json tree/a
run get -r -json tree/
run ls -json tree/
run ls -l -json tree/
run grep -json one tree/
run du -json tree/
ringkv watch -json tree/ | head -n 2
VISUAL='printf edited >' run edit -json tree/a
run diff -json -since "$before" tree/
run cp -r -dry-run -json tree/sub/ copy/
run cp -r -yes -json tree/sub/ copy/
run mv -r -yes -json copy/ moved/
run rm -r -yes -json moved/
run rm -json tree/binary
run apply -yes -delete -json config tree/
run undo -yes -json -to "$before" tree/
run import -json keys.jsonl
run backup -json later
run restore -check -json later
run put tree/a changed
run restore -json later

before=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
run put -q tree/a later
run get -at "$before" tree/a
run get -q -exit-if-no 10 tree/nothing
run put -if-absent -exit-if-no 10 tree/a again
run apply -q -dry-run -exit-if-no 10 config tree/
run grep -n later tree/
run grep -q later tree/
run rm -f tree/nothing
run rm -rf -yes -q tree/
run rollouts
run rollouts -json
run rollouts -ended

run put -m first audit/a 1
run backup audited
run put -m 'ticket 4711' audit/a 2
before=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
run put audit/b 3
run backup audited
run restore -check -at "$before" audited
run restore -at "$before" -only audit/ -replace -delete -yes audited
run get -r audit/
