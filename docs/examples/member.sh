member=localhost:7600/v1/groups/shell/members/m1
# 128 random bits in hexadecimal, new for each process.
incarnation=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
epoch=0 revision=0 owned=
number() { sed "s/.*\"$1\":\([0-9]*\).*/\1/"; }

for round in 1 2 3; do
  response=$(curl -s $member/heartbeat -H 'content-type: application/json' -d '{
    "incarnation": "'$incarnation'", "member_epoch": '$epoch',
    '$([ $epoch = 0 ] && echo '"subscribed_topics":["orders"],')'
    "owned": [{"topic": "orders", "partitions": ['$owned']}],
    "assignment_revision": '$revision', "wait_ms": 0 }')
  epoch=$(echo "$response" | number member_epoch)
  # The response contains the assignment only if it is newer than `assignment_revision`. Before
  # you adopt it, stop working on any partition that it no longer lists.
  case $response in *'"assignment":['*)
    owned=$(echo "$response" | grep -o '"partition":[0-9]*' | cut -d: -f2 | paste -sd,)
    revision=$(echo "$response" | number assignment_revision) ;;
  esac
  echo "epoch $epoch: working on ${owned:-nothing}"
  sleep 1
done
curl -s -X DELETE "$member?incarnation=$incarnation&assignment_revision=$revision"
