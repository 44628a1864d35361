set -eu
cat > "bucket-$BATON_KEY.yml" <<END
global:
  external_labels: {bucket: "$BATON_KEY"}
scrape_configs:
  - job_name: devices
    file_sd_configs: [{files: [targets.json]}]
    relabel_configs:
      - {source_labels: [__address__], modulus: 8, target_label: __tmp_bucket, action: hashmod}
      - {source_labels: [__tmp_bucket], regex: "$BATON_KEY", action: keep}
remote_write: [{url: "$REMOTE_WRITE_URL"}]
END
exec prometheus --config.file "bucket-$BATON_KEY.yml" --storage.tsdb.path "data-$BATON_KEY" \
  --web.listen-address ":$BATON_VALUE"
