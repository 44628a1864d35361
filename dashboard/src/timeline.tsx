// Draws who owned each partition over time. A canvas, because a group can have thousands of
// segments; only the rows on the screen are drawn.
import { signal } from '@preact/signals';
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import {
  KEYS_LISTED,
  duration,
  formatNumber,
  listRanges,
  ranges,
  shortTime,
  time,
  nameOf,
  nounOf,
} from './format.ts';
import { causeOfSegment, standsStill, type Lane } from './ownership.ts';
import { describePreparation, type Preparation } from './preparations.ts';
import type { Segment } from './replay.ts';
import type { GroupDetail } from './store.ts';
import type { Outage } from './types.ts';

const ROW = 24;
const AXIS = 22;
const HEIGHT_MAX = 480;
/** A pause of at least this length is drawn wide enough to be seen at every scale. */
const SHORT_MS = 1_000;

/** Labels of partitions that stand still are the widest. */
const LABEL_FONT = '600 12px system-ui, sans-serif';

/** `null` shows the last 15 minutes, or less if the group is younger. */
const RANGES = [
  ['Auto', null],
  ['5 min', 300_000],
  ['15 min', 900_000],
  ['1 h', 3_600_000],
  ['6 h', 21_600_000],
  ['24 h', 86_400_000],
] as const;
const range = signal<number | null>(null);
/** Distances between the marks of the time axis. */
const STEPS = [60_000, 300_000, 900_000, 3_600_000, 10_800_000, 21_600_000];

const KINDS: Record<Segment['kind'], string> = {
  owned: 'owned by',
  revoking: 'being revoked from',
  silent: 'stalled: no heartbeat from',
  unowned: 'stalled: no owner',
  suspended: 'suspended',
  unknown: 'unknown: the history does not say',
};

export const describeSegment = (s: Segment) => [KINDS[s.kind], s.member].filter(Boolean).join(' ');

/** A segment that follows an unknown period may have started within it. */
export const describeStart = ({ segments }: Lane, s: Segment) =>
  time(s.from) + (segments[segments.indexOf(s) - 1]?.kind === 'unknown' ? ' or earlier' : '');

interface Frame {
  width: number;
  labels: number;
  from: number;
  now: number;
  scroll: number;
}

const xOf = (f: Frame, at: number) =>
  f.labels + ((Math.min(at, f.now) - f.from) / (f.now - f.from)) * (f.width - f.labels);

function hatch(ctx: CanvasRenderingContext2D, colour: string): CanvasPattern {
  const size = 6 * devicePixelRatio;
  const tile = new OffscreenCanvas(size, size);
  const t = tile.getContext('2d')!;
  t.strokeStyle = colour;
  t.lineWidth = 1.6 * devicePixelRatio;
  for (const x of [-size, 0, size]) {
    t.moveTo(x, size);
    t.lineTo(x + size, 0);
  }
  t.stroke();
  const pattern = ctx.createPattern(tile, 'repeat')!;
  pattern.setTransform(new DOMMatrix().scale(1 / devicePixelRatio));
  return pattern;
}

class Painter {
  readonly colour: (name: string) => string;
  readonly alertHatch: CanvasPattern;
  readonly dimHatch: CanvasPattern;

  constructor(
    readonly ctx: CanvasRenderingContext2D,
    readonly frame: Frame,
    readonly members: Map<string, number>,
    /** Whether the rows name their topics. */
    readonly topics: boolean,
  ) {
    const style = getComputedStyle(ctx.canvas);
    this.colour = (name) => style.getPropertyValue(`--${name}`);
    this.alertHatch = hatch(ctx, this.colour('alert'));
    this.dimHatch = hatch(ctx, this.colour('dim'));
  }

  axis(height: number) {
    const { ctx, frame: f } = this;
    const step =
      STEPS.find((s) => (f.width - f.labels) / ((f.now - f.from) / s) > 70) ?? STEPS.at(-1)!;
    // Marks at full hours of the local time.
    const zone = new Date(f.now).getTimezoneOffset() * 60_000;
    ctx.font = '12px system-ui, sans-serif';
    for (let at = Math.ceil((f.from - zone) / step) * step + zone; at < f.now; at += step) {
      const x = Math.round(xOf(f, at));
      ctx.fillStyle = this.colour('line');
      ctx.fillRect(x, AXIS - 4, 1, height);
      ctx.fillStyle = this.colour('dim');
      const text = shortTime(at);
      if (x + ctx.measureText(text).width < f.width - 36) ctx.fillText(text, x + 3, 13);
    }
    ctx.textAlign = 'right';
    ctx.fillStyle = this.colour('dim');
    ctx.fillText('now', f.width, 13);
    ctx.textAlign = 'left';
  }

  lane(lane: Lane, y: number) {
    const { ctx, frame: f } = this;
    const still = standsStill(lane.segments.at(-1));
    ctx.fillStyle = this.colour(still ? 'alert' : 'ink');
    ctx.font = still ? LABEL_FONT : '12px system-ui, sans-serif';
    this.label(lane, y, f.labels - 14);
    for (const s of lane.segments) if (s.to > f.from) this.segment(s, y);
    for (const p of lane.preparations) if (p.to > f.from) this.preparation(p, y);
  }

  /** A band across all rows. The owners stay visible, because they work until their leases expire. */
  outage({ from_ms, until_ms }: Outage, height: number) {
    const { ctx, frame: f } = this;
    const left = xOf(f, Math.max(from_ms, f.from));
    ctx.fillStyle = this.colour('alert');
    ctx.globalAlpha = 0.55;
    ctx.fillRect(left, AXIS, Math.max(xOf(f, until_ms ?? f.now) - left, 3), height);
    ctx.globalAlpha = 1;
  }

  /** Cuts a bar. The history does not say how long before its rejoin the owner had stopped. */
  rejoin(at: number, y: number) {
    this.ctx.fillStyle = this.colour('ink');
    this.ctx.fillRect(xOf(this.frame, at) - 3, y + 2, 3, ROW - 5);
  }

  /** A line along the bottom of the owner's bar. It ends in a wedge if the move was cold. */
  private preparation(p: Preparation, y: number) {
    const { ctx, frame: f } = this;
    const [left, right, bottom] = [xOf(f, Math.max(p.from, f.from)), xOf(f, p.to), y + ROW - 2];
    ctx.fillStyle = this.colour('ink');
    ctx.fillRect(left, bottom - 3, Math.max(right - left, 2), 3);
    if (!p.isCold) return;
    ctx.beginPath();
    ctx.moveTo(right - 6, bottom);
    ctx.lineTo(right, bottom - 11);
    ctx.lineTo(right + 6, bottom);
    ctx.fill();
  }

  /** Shortens the topic first: the numbers tell the rows apart. */
  private label(lane: Lane, y: number, width: number) {
    const measure = (text: string) => this.ctx.measureText(text).width;
    if (nounOf([lane]) === 'task') {
      this.ctx.fillText(this.shorten(nameOf(lane), width), 0, y + 16);
      return;
    }
    if (lane.keys) {
      this.ctx.fillText(this.shortKeys(lane.keys, width), 0, y + 16);
      return;
    }
    const space = this.topics ? ' ' : '';
    const rest = width - measure(space + ranges(lane.partitions));
    const topic = this.topics ? this.shorten(lane.topic, Math.max(rest, width / 3)) : '';
    const numbers = shortRanges(lane.partitions, width - measure(topic + space), measure);
    this.ctx.fillText(topic + space + numbers, 0, y + 16);
  }

  /** As many names as fit into a width, and how many keys follow: `acme, bolt +12`. */
  private shortKeys(keys: string[], width: number): string {
    for (let shown = Math.min(keys.length, KEYS_LISTED); ; shown--) {
      const more = keys.length > shown ? ` +${formatNumber(keys.length - shown)}` : '';
      const names = keys.slice(0, shown).join(', ');
      const fitting = this.shorten(names, width - this.ctx.measureText(more).width);
      if (fitting === names || shown === 1) return fitting + more;
    }
  }

  private segment(s: Segment, y: number) {
    const { ctx, frame: f } = this;
    const left = xOf(f, Math.max(s.from, f.from));
    const still = standsStill(s);
    const least = still && Math.min(s.to, f.now) - s.from >= SHORT_MS ? 3 : 0.5;
    const width = Math.max(xOf(f, s.to) - left - (still ? 0 : 1), least);
    const box = [left, y + 2, width, ROW - 5] as const;
    const index = s.member === null ? undefined : this.members.get(s.member);
    ctx.fillStyle = this.colour(
      still ? 'alert-soft' : index === undefined ? 'line' : `member-${index % 7}`,
    );
    if (s.kind === 'unknown') {
      ctx.strokeStyle = this.colour('dim');
      ctx.setLineDash([3, 3]);
      ctx.strokeRect(left + 0.5, y + 2.5, width - 1, ROW - 6);
    } else ctx.fillRect(...box);
    if (still || s.kind === 'revoking') {
      ctx.fillStyle =
        s.kind === 'unowned'
          ? this.colour('alert')
          : s.kind === 'silent'
            ? this.alertHatch
            : this.dimHatch;
      ctx.fillRect(...box);
    }
    if (still || s.kind === 'revoking' || width < 40) return;
    ctx.fillStyle = this.colour('ink');
    ctx.font = '12px system-ui, sans-serif';
    ctx.fillText(this.shorten(s.member ?? s.kind, width - 8), left + 5, y + 16);
  }

  /** The beginning of a text that fits into a width. */
  private shorten(text: string, width: number): string {
    const needed = this.ctx.measureText(text).width;
    if (needed <= width) return text;
    let letters = Math.floor((text.length * width) / needed);
    const shown = () => `${text.slice(0, letters)}…`;
    while (letters > 1 && this.ctx.measureText(shown()).width > width) letters--;
    return letters < 2 ? '' : shown();
  }
}

/** As many ranges as fit into a width, and how many partitions follow: `0-3, 7 +12`. */
function shortRanges(partitions: number[], width: number, measure: (text: string) => number) {
  const all = listRanges(partitions);
  const size = (range: string) => {
    const [from, to = from] = range.split('-').map(Number);
    return to! - from! + 1;
  };
  for (let shown = all.length; shown > 0; shown--) {
    const more = all.slice(shown).reduce((sum, r) => sum + size(r), 0);
    const text = all.slice(0, shown).join(', ') + (more ? ` +${more}` : '');
    if (shown === 1 || measure(text) <= width) return text;
  }
  return '';
}

/** The width of the longest label, within limits that leave most of the drawing to the time. */
function labelWidth(lanes: Lane[], topics: boolean, width: number): number {
  const ctx = new OffscreenCanvas(1, 1).getContext('2d')!;
  ctx.font = LABEL_FONT;
  const label = (l: Lane) =>
    topics || nounOf([l]) !== 'partition' ? nameOf(l) : ranges(l.partitions);
  const longest = Math.max(...lanes.map((l) => ctx.measureText(label(l)).width));
  return Math.min(Math.max(70, Math.ceil(longest) + 16), Math.max(84, width * 0.3));
}

interface Props {
  detail: GroupDetail;
  lanes: Lane[];
  now: number;
  label: string;
}

export function Timeline({ detail, lanes, now, label }: Props) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const scroller = useRef<HTMLDivElement>(null);
  const [size, setSize] = useState({ width: 0, scroll: 0 });
  const [tip, setTip] = useState<{ x: number; y: number; text: string } | null>(null);
  const members = useMemo(() => {
    const names = new Set(lanes.flatMap((l) => l.segments.map((s) => s.member ?? '')));
    return new Map([...names].sort().map((name, i) => [name, i]));
  }, [lanes]);
  // The page of a new group begins with its first record, not with an empty time.
  const begin = useMemo(
    () => Math.min(...lanes.map((l) => l.segments[0]?.from ?? Infinity)),
    [lanes],
  );
  const topics = lanes.some((l) => l.topic !== lanes[0]!.topic);
  const labels = useMemo(() => labelWidth(lanes, topics, size.width), [lanes, topics, size.width]);
  const full = AXIS + lanes.length * ROW;
  const height = Math.min(full, HEIGHT_MAX);
  const frame: Frame = {
    width: size.width,
    labels,
    from: now - (range.value ?? Math.min(900_000, Math.max(now - begin, 30_000))),
    now,
    scroll: size.scroll,
  };
  const outages = detail.outages.filter((o) => (o.until_ms ?? now) > frame.from);
  const rejoins = detail.records.filter((r) => r.kind === 'rejoined' && r.at_ms > frame.from);
  const rejoinsOf = ({ segments }: Lane) =>
    rejoins.filter((r) => segments.findLast((s) => s.from < r.at_ms)?.member === r.member_id);

  useLayoutEffect(() => {
    const box = scroller.current!;
    const measure = () => setSize({ width: box.clientWidth, scroll: box.scrollTop });
    const observer = new ResizeObserver(measure);
    observer.observe(box);
    box.addEventListener('scroll', measure, { passive: true });
    measure();
    return () => observer.disconnect();
  }, []);

  useLayoutEffect(() => {
    const element = canvas.current!;
    if (!frame.width) return;
    element.width = frame.width * devicePixelRatio;
    element.height = height * devicePixelRatio;
    element.style.height = `${height}px`;
    const ctx = element.getContext('2d')!;
    ctx.scale(devicePixelRatio, devicePixelRatio);
    const painter = new Painter(ctx, frame, members, topics);
    painter.axis(height);
    ctx.beginPath();
    ctx.rect(0, AXIS, frame.width, height);
    ctx.clip();
    const first = Math.floor(frame.scroll / ROW);
    for (let i = first; i < lanes.length && AXIS + i * ROW - frame.scroll < height; i++) {
      const y = AXIS + i * ROW - frame.scroll;
      painter.lane(lanes[i]!, y);
      for (const rejoin of rejoinsOf(lanes[i]!)) painter.rejoin(rejoin.at_ms, y);
    }
    for (const outage of outages) painter.outage(outage, height);
  });

  const point = (event: PointerEvent) => {
    const box = canvas.current!.getBoundingClientRect();
    const [x, y] = [event.clientX - box.left, event.clientY - box.top];
    const lane = y > AXIS ? lanes[Math.floor((y - AXIS + frame.scroll) / ROW)] : undefined;
    const at =
      frame.from + ((x - frame.labels) / (frame.width - frame.labels)) * (now - frame.from);
    // Short segments are hard to hit: prefer a pause within some pixels.
    const near = (4 / (frame.width - frame.labels)) * (now - frame.from);
    const hit = lane?.segments.find(
      (s) => standsStill(s) && s.from - near <= at && at <= s.to + near,
    );
    const s = hit ?? lane?.segments.find((s) => s.from <= at && at < s.to);
    if (!lane) return setTip(null);
    const where = nameOf(lane);
    if (!s) return setTip({ x, y, text: where });
    const length = duration(Math.min(s.to, now) - s.from);
    const since = s.from > 0 ? `${describeStart(lane, s)}, for ${length}` : '';
    const prepared = lane.preparations.filter((p) => p.from - near <= at && at <= p.to + near);
    const cause = causeOfSegment(s, detail.records);
    const lines = [
      where,
      describeSegment(s),
      since,
      cause && `cause: ${cause}`,
      ...prepared.map(describePreparation),
    ];
    if (outages.some((o) => o.from_ms <= at && at <= (o.until_ms ?? now)))
      lines.push('no quorum: the owner stops when its lease expires');
    setTip({ x, y, text: lines.filter(Boolean).join('\n') });
  };

  return (
    <div class="timeline">
      <div class="ranges" role="group" aria-label="Time range">
        {RANGES.map(([name, ms]) => (
          <button key={name} aria-pressed={range.value === ms} onClick={() => (range.value = ms)}>
            {name}
          </button>
        ))}
      </div>
      <div
        ref={scroller}
        class="scroller"
        style={{ height: `${height}px` }}
        {...(full > height && {
          tabIndex: 0,
          role: 'group',
          'aria-label': `All ${nounOf(lanes)}s`,
        })}
      >
        <div style={{ height: `${full}px` }}>
          <canvas
            ref={canvas}
            role="img"
            aria-label={label}
            onPointerMove={point}
            onPointerDown={point}
            onPointerLeave={() => setTip(null)}
          />
        </div>
      </div>
      {tip && (
        <div
          class="tip"
          style={{
            left: `${Math.min(tip.x, Math.max(0, frame.width - 240))}px`,
            top: `${tip.y + 52}px`,
          }}
        >
          {tip.text}
        </div>
      )}
      <p class="legend" aria-hidden="true">
        <span class="unowned">no owner</span> <span class="silent">no heartbeat from owner</span>{' '}
        <span class="revoking">asked to stop</span>{' '}
        {outages.length > 0 && <span class="outage">no quorum</span>}{' '}
        {rejoins.length > 0 && <span class="rejoin">owner had stopped, and rejoined</span>}{' '}
        {lanes.some((l) => l.segments.some((s) => s.kind === 'unknown' && s.to > frame.from)) && (
          <span class="unknown">unknown</span>
        )}
        {lanes.some((l) => l.preparations.length > 0) && (
          <>
            {' '}
            <span class="preparing">next owner preparing</span> <span class="cold">cold move</span>
          </>
        )}
      </p>
    </div>
  );
}
